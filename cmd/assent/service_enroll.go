package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// Names of the files that `assent service enroll` writes, beside the CA's certificate.
const (
	enrolledToken = "token"
	enrolledKey   = "signing.key"
	enrolledEnv   = "assent.env"
)

// serviceEnrollCmd is `assent service enroll`. It works on files, and needs no coordinator.
type serviceEnrollCmd struct {
	Name       string   `arg:"" help:"Name that the service registers as, and of its identity."`
	From       string   `default:"secure" placeholder:"DIR" help:"Directory that 'assent secure init' wrote, or the folder of one node (default ${default})."`
	Role       []string `sep:"none" placeholder:"ROLE" help:"Role in addition to register:NAME, such as submit:stock,mail; repeatable."`
	ClientOnly bool     `help:"The program serves no calls: give it only the roles of --role, and no signing key."`
	URL        string   `name:"url" env:"ASSENT_ENDPOINTS" placeholder:"URL" help:"URLs at which the service reaches the nodes, separated by commas (default: those in the settings that 'assent secure init' wrote)."`
	Out        string   `placeholder:"DIR" help:"Folder to write, which must be new or empty (default: NAME-secrets)."`
	At         string   `placeholder:"DIR" help:"Where the service will find that folder, for the paths in assent.env (default: as in --out)."`
}

// Help is shown by --help.
func (*serviceEnrollCmd) Help() string {
	return `Adds an identity to identities.yaml, and writes a folder with its token, its signing key, the CA's
certificate and assent.env. That file has the variables which the SDKs, the agents and the commands read.

  assent service enroll stock
  assent service enroll checkout --role submit:stock,mail --at /etc/checkout/assent
  assent service enroll reports --client-only --role read --from /etc/assent --url https://assent.example.com

It prints no secret, and overwrites no file of the folder. Repeating it changes nothing.
To rotate a token or a key, use 'assent token new' and 'assent service key'.`
}

// Run writes the service's folder first, and only then lets the nodes accept its token. A failure therefore leaves no
// valid token without its file.
func (c *serviceEnrollCmd) Run(std *streams) error {
	c.Out = cmp.Or(c.Out, c.Name+"-secrets")
	c.At = cmp.Or(c.At, c.Out)
	if err := c.check(); err != nil {
		return &exitError{exitUsage, err}
	}
	nodes, err := nodeFolders(c.From)
	if err != nil {
		return err
	}
	files, err := c.filesWithoutToken(nodes)
	if err != nil {
		return err
	}
	identities := filepath.Join(nodes[0], identitiesFile)
	known, err := login.FindIdentity(identities, c.Name)
	if err != nil {
		return err
	}
	if known != nil && !known.HasRoles(c.roles()) {
		return fmt.Errorf("%s already has the roles %q in %s, not %q: change them there, or choose another name",
			c.Name, known.Roles, identities, c.roles())
	}
	switch entries, err := os.ReadDir(c.Out); {
	case len(entries) > 0:
		return c.confirmEarlierRun(std.out, files, known)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case known != nil && len(known.Hashes) > 0:
		return fmt.Errorf("%s already has a token: copy its folder, or first run assent token revoke %[1]s --identities %s",
			c.Name, shellWord(identities))
	}
	token, hash := login.NewToken()
	files[enrolledToken] = []byte(token + "\n")
	if err := files.create(c.Out); err != nil {
		return err
	}
	if err := login.AddToken(identities, c.Name, c.roles(), hash); err != nil {
		for _, path := range files.paths() {
			err = errors.Join(err, os.Remove(filepath.Join(c.Out, path)))
		}
		return err
	}
	for _, node := range nodes[1:] {
		if err := login.AddToken(filepath.Join(node, identitiesFile), c.Name, c.roles(), hash); err != nil {
			return fmt.Errorf("%w\n  %s is complete: copy %s to every node", err, c.Out, identities)
		}
	}
	c.printNextSteps(std.out, files, nodes)
	return nil
}

func (c *serviceEnrollCmd) check() error {
	if c.ClientOnly && len(c.Role) == 0 {
		return errors.New("--client-only needs a role: add one, such as --role submit")
	}
	if err := wire.CheckServiceName(c.Name); err != nil {
		return err
	}
	_, err := access.Parse(c.roles()...)
	return err
}

func (c *serviceEnrollCmd) roles() []string {
	register := "register:" + c.Name
	if c.ClientOnly || slices.Contains(c.Role, register) {
		return c.Role
	}
	return append([]string{register}, c.Role...)
}

// nodeFolders returns dir if it is a node's folder, or else the nodes' folders in it. Those must agree: if a stale copy
// were edited and then installed, it would bring revoked tokens back.
func nodeFolders(dir string) (nodes []string, _ error) {
	hasIdentities := func(folder string) bool {
		_, err := os.Stat(filepath.Join(folder, identitiesFile))
		return !errors.Is(err, fs.ErrNotExist)
	}
	if hasIdentities(dir) {
		return []string{dir}, nil
	}
	entries, _ := os.ReadDir(dir) // reported as the lack of nodes
	for _, entry := range entries {
		if folder := filepath.Join(dir, entry.Name()); entry.IsDir() && hasIdentities(folder) {
			nodes = append(nodes, folder)
		}
	}
	if len(nodes) == 0 {
		return nil, fmt.Errorf("there is no %s in %s or its folders: set --from to the directory that 'assent secure init' wrote",
			identitiesFile, dir)
	}
	for _, node := range nodes[1:] {
		for _, name := range []string{identitiesFile, signingKeysFile, generalCA + certExt} {
			first, err1 := readIn(nodes[0], name)
			other, err2 := readIn(node, name)
			if err := errors.Join(err1, err2); err != nil {
				return nil, err
			}
			if !bytes.Equal(first, other) {
				return nil, fmt.Errorf("%s differs in %s and %s: copy the current one to every node's folder, or set --from to its folder",
					name, nodes[0], node)
			}
		}
	}
	return nodes, nil
}

// readIn reads a file of a node or a service, which its operator may have edited.
func readIn(folder, name string) ([]byte, error) {
	const maxBytes = 4 << 20
	return input.ReadFile(filepath.Join(folder, name), maxBytes)
}

// filesWithoutToken returns the files that follow from the flags and from the nodes' folders.
func (c *serviceEnrollCmd) filesWithoutToken(nodes []string) (fileSet, error) {
	endpoints, err := c.endpoints(nodes)
	if err != nil {
		return nil, &exitError{exitUsage, err}
	}
	authority, err := readIn(nodes[0], generalCA+certExt)
	if err != nil {
		return nil, err
	}
	files := fileSet{generalCA + certExt: authority}
	set := func(variable, value string) {
		files[enrolledEnv] = fmt.Appendf(files[enrolledEnv], "%s=%s\n", variable, shellWord(value))
	}
	set("ASSENT_ENDPOINTS", endpoints)
	set("ASSENT_ENDPOINTS_CA", filepath.Join(c.At, generalCA+certExt))
	set("ASSENT_TOKEN_FILE", filepath.Join(c.At, enrolledToken))
	if c.ClientOnly {
		return files, nil
	}
	cluster, err := signature.ReadClusterKeys(filepath.Join(nodes[0], signingKeysFile))
	if err != nil {
		return nil, err
	}
	files[enrolledKey] = keyFileText(signature.Derive(cluster, c.Name))
	set("ASSENT_SERVICE_KEY_FILE", filepath.Join(c.At, enrolledKey))
	return files, nil
}

// endpoints returns the value of ASSENT_ENDPOINTS. The folder of a single node is no source for it, because the
// service would then depend on that node.
func (c *serviceEnrollCmd) endpoints(nodes []string) (string, error) {
	urls := input.List(c.URL)
	if len(urls) == 0 && nodes[0] != c.From {
		for _, node := range nodes {
			urls = append(urls, configuredURL(node))
		}
	}
	if len(urls) == 0 || slices.Contains(urls, "") {
		return "", fmt.Errorf("%s does not have the addresses of all nodes: add --url, or set ASSENT_ENDPOINTS", c.From)
	}
	endpoints := strings.Join(urls, ",")
	if err := discovery.Check(endpoints); err != nil {
		return "", fmt.Errorf("--url: expected https://host:port: %w", err)
	}
	return endpoints, nil
}

// configuredURL reads a node's URL from the lines that nodeSpec.addressSettings writes. It is empty without those.
func configuredURL(node string) string {
	var settings struct {
		HTTP       string `yaml:"http"`
		Advertised string `yaml:"advertise-http"`
	}
	text, err := readIn(node, settingsFile)
	if err != nil {
		return ""
	}
	if doc, _ := yamlfile.Parse(text); doc == nil || doc.Decode(&settings) != nil { // the node reports errors in its settings
		return ""
	}
	if settings.Advertised == "" && namesHost(settings.HTTP) {
		return "https://" + settings.HTTP
	}
	return settings.Advertised
}

// confirmEarlierRun succeeds if the folder is what this command would write, with a token that is still valid. It never
// adds the folder's token to the identities, because the token may have been revoked.
func (c *serviceEnrollCmd) confirmEarlierRun(out io.Writer, files fileSet, known *login.Identity) error {
	token, _ := readIn(c.Out, enrolledToken) // without the file, there is no valid token
	if known == nil || !known.HasToken(string(bytes.TrimSpace(token))) {
		return fmt.Errorf("%s is not empty, and has no valid token of %s: remove it, or set --out to a new folder", c.Out, c.Name)
	}
	for _, path := range files.paths() {
		if old, err := readIn(c.Out, path); err != nil || !bytes.Equal(old, files[path]) {
			return fmt.Errorf("%s is already enrolled, but %s is not what this command would write, and is never overwritten: "+
				"edit it, or revoke the token and remove the folder to start again", c.Name, filepath.Join(c.Out, path))
		}
	}
	_, err := fmt.Fprintf(out, "%s is already enrolled, with its files in %s. Nothing was changed.\n", c.Name, c.Out)
	return err
}

func (c *serviceEnrollCmd) printNextSteps(out io.Writer, files fileSet, nodes []string) {
	for _, path := range files.paths() {
		fmt.Fprintln(out, "wrote", filepath.Join(c.Out, path))
	}
	for _, node := range nodes {
		fmt.Fprintf(out, "added %s to %s\n", c.Name, filepath.Join(node, identitiesFile))
	}
	where := ""
	if !filepath.IsAbs(c.At) {
		where = ", in the directory that has " + c.At
	}
	fmt.Fprintf(out, "\nCopy %s to every node that runs elsewhere; no restart is needed.\n"+
		"Copy the folder to the service's machine (scp -rp), and keep it private. Before you start the service%s, run:\n\n"+
		"  unset ASSENT_TOKEN; set -a; . %s; set +a\n", identitiesFile, where, shellWord(filepath.Join(c.At, enrolledEnv)))
}

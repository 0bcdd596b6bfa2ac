package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/pki"
)

// secureCertCmd is `assent secure cert`.
type secureCertCmd struct {
	issueFlags
	Node    string `xor:"holder" placeholder:"NAME[=HOST]" help:"Node, in the same form as for init. A new node gets a folder."`
	Client  string `xor:"holder" placeholder:"NAME[=SAN]" help:"Client that authenticates with the certificate; identified by NAME, unless a DNS name or URI follows."`
	Service string `xor:"holder" placeholder:"NAME[=HOST]" help:"Service that serves HTTPS with the certificate."`
	Data    string `placeholder:"DIR" help:"For a new node: its data directory (default: data, in its folder)."`
	Join    string `placeholder:"HOST:PORT" help:"For a new node: the peer address of a running node, written to the new node's settings."`
}

// Help is shown by --help.
func (*secureCertCmd) Help() string {
	return `DIR is the directory created by 'assent secure init'. A name without hosts renews the certificate
with a new key and the same names; the old one stays valid until it expires. Join several
names with "+".

  assent secure cert secure --node n1
  assent secure cert secure --node n4=10.0.0.4 --join 10.0.0.1:7072
  assent secure cert secure --client shop
  assent secure cert secure --service bank-a=bank-a.example.com+10.0.1.7`
}

var errNoNewNode = &exitError{exitUsage, errors.New("--data and --join are only for a new --node: omit them")}

// Run issues the certificates of one node, client or service.
func (c *secureCertCmd) Run(std *streams) error {
	if err := c.check(); err != nil {
		return &exitError{exitUsage, err}
	}
	if c.Node+c.Client+c.Service == "" {
		return &exitError{exitUsage, errors.New("specify the certificate's holder with --node, --client or --service")}
	}
	if c.Node == "" && c.Data+c.Join != "" {
		return errNoNewNode
	}
	if host, port, _ := net.SplitHostPort(c.Join); c.Join != "" && (host == "" || port == "") {
		return &exitError{exitUsage, fmt.Errorf("--join is %q: expected HOST:PORT, such as 10.0.0.1:7072", c.Join)}
	}
	general, err := c.loadCA(generalCA)
	if err != nil {
		return err
	}
	files, issue := fileSet{}, c.issueNonNode
	if c.Node != "" {
		issue = c.node
	}
	next, err := issue(files, general)
	if err != nil {
		return err
	}
	if err := files.replace(c.Dir); err != nil {
		return err
	}
	for _, path := range files.paths() {
		fmt.Fprintln(std.out, "wrote", filepath.Join(c.Dir, path))
	}
	fmt.Fprintf(std.out, "\n%s\n%s\n", describeExpiry(files.expiry()), next)
	return nil
}

func (c *secureCertCmd) loadCA(name string) (*pki.Authority, error) {
	a, err := pki.ReadAuthority(filepath.Join(c.Dir, name+certExt), filepath.Join(c.Dir, name+keyExt))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: specify the directory created by 'assent secure init'", err)
	}
	return a, err
}

// previousNames returns the names in the certificate that is being renewed.
func (c *secureCertCmd) previousNames(subject, pair string) ([]string, error) {
	former, err := pki.ReadBundle(filepath.Join(c.Dir, pair+certExt))
	if err != nil {
		return nil, fmt.Errorf("there is no certificate to renew (%w): for a new one, specify %s=HOST", err, subject)
	}
	return pki.Names(former.Certificates[0]), nil
}

// issueNonNode issues a certificate for a client or a service, and returns instructions for the user.
func (c *secureCertCmd) issueNonNode(files fileSet, general *pki.Authority) (string, error) {
	subject, names, err := parseSubject(c.Client + c.Service)
	if err != nil {
		return "", &exitError{exitUsage, err}
	}
	use, path := pki.Server, filepath.Join(servicesDir, subject)
	if c.Client != "" {
		use, path = pki.Client, filepath.Join(clientsDir, subject)
	}
	if len(names) == 0 {
		if names, err = c.previousNames(subject, path); use == pki.Client && errors.Is(err, fs.ErrNotExist) {
			names = []string{subject}
		} else if err != nil {
			return "", err
		}
	}
	pair, err := general.Issue(use, time.Now(), c.ValidFor, names...)
	if err != nil {
		return "", &exitError{exitUsage, err}
	}
	files.addPair(path, pair)
	if use == pki.Server {
		return fmt.Sprintf("Serve https with them at %s. To allow only the nodes, require a client certificate from %s.",
			strings.Join(names, ", "), filepath.Join(c.Dir, peerCA+certExt)), nil
	}
	return fmt.Sprintf("Give them to the client as ASSENT_CERT and ASSENT_KEY. Its roles go in each node's %s:\n"+
		"\n  - name: %q\n    roles: [read]\n    certificates: [%q]",
		identitiesFile, subject, names[0]), nil
}

// node issues a node's certificates, and returns instructions for the user.
func (c *secureCertCmd) node(files fileSet, general *pki.Authority) (string, error) {
	n, err := parseNodeSpec(c.Node)
	if err != nil {
		return "", &exitError{exitUsage, err}
	}
	peers, err := c.loadCA(peerCA)
	if err != nil {
		return "", err
	}
	if len(n.hosts) == 0 {
		if n.hosts, err = c.previousNames(n.name, filepath.Join(n.name, peerPair)); err != nil {
			return "", err
		}
	}
	if err := files.addNodePairs(n, general, peers, c.ValidFor); err != nil {
		return "", &exitError{exitUsage, err}
	}
	if _, err := os.Stat(filepath.Join(c.Dir, n.name)); err == nil {
		if c.Data+c.Join != "" {
			return "", errNoNewNode
		}
		return "Copy only these to the node's folder on its machine (scp -p; for a package: " +
			"install -g assent -m 640).\nNo restart is needed.", nil
	}
	for _, name := range []string{generalCA + certExt, peerCA + certExt} {
		if files[filepath.Join(n.name, name)], err = os.ReadFile(filepath.Join(c.Dir, name)); err != nil {
			return "", err
		}
	}
	settings := n.securitySettings() + dataSetting(c.Data) + n.addressSettings(true)
	how, flags := " with the peer address of a running node", fmt.Sprint(" --join HOST:", restPort+peerOffset)
	if c.Join != "" {
		settings += fmt.Sprintf("join: %q\n", c.Join)
		how, flags = "", ""
	}
	files[filepath.Join(n.name, settingsFile)] = []byte(settings)
	// Do not reuse the copies that init wrote here: they may contain tokens and keys that have been revoked.
	return fmt.Sprintf("Add %s and %s from a running node, and copy the folder to the new machine (scp -rp).\n"+
		"Start it there%s:\n\n  assent serve --config %s%s",
		identitiesFile, signingKeysFile, how, shellWord(filepath.Join(c.Dir, n.name, settingsFile)), flags), nil
}

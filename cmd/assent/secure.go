package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// secureCmd is `assent secure`.
type secureCmd struct {
	Init secureInitCmd `cmd:"" help:"Generate the certificates, keys, admin token and configuration of a secure cluster."`
	Cert secureCertCmd `cmd:"" help:"Issue or renew the certificate of a node, a client or a service."`

	SigningKey secureSigningKeyCmd `cmd:"" help:"Print a new key for the nodes' --signing-keys."`
}

// issueFlags are the flags shared by `assent secure init` and `assent secure cert`.
type issueFlags struct {
	Dir      string        `arg:"" placeholder:"DIR" help:"Directory for the CAs and the certificates that they issue."`
	ValidFor time.Duration `default:"17520h" help:"Lifetime of the certificates, such as 180d (m means minutes); the default is two years."`
}

func (f *issueFlags) check() error {
	if f.Dir == "" {
		return errors.New("the directory is blank: specify one, such as ./secure")
	}
	if f.ValidFor < time.Second {
		return fmt.Errorf("--valid-for is %v: use a second or more, such as 90d", f.ValidFor)
	}
	return nil
}

// secureInitCmd is `assent secure init`.
type secureInitCmd struct {
	issueFlags
	Nodes    []string `default:"node-1=127.0.0.1" placeholder:"NAME=HOST" help:"Node names and the hosts at which clients and other nodes reach them (default ${default})."`
	Existing bool     `help:"The nodes are already running: write only their security settings, without addresses or a data directory."`
	Data     string   `placeholder:"DIR" help:"Data directory on each node's machine (default: data, in the node's folder)."`
	JSON     bool     `name:"json" help:"Print the token and the endpoints as JSON, for scripts."`
}

// Help is shown by --help.
func (*secureInitCmd) Help() string {
	return `Writes a folder for each node, which can be copied anywhere. DIR must be new or empty.

  assent secure init secure --nodes n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  assent secure init secure --nodes n1=n1.example.com+10.0.0.1+assent.example.com
  assent secure init secure --nodes n1=127.0.0.1:7170,n2=127.0.0.1:7270,n3=127.0.0.1:7370

The port is the REST API's (default 7070, then 7170 and so on for nodes that share a
host); gRPC and peer traffic use the next two ports.
Append other names of a node, such as a load balancer's, with "+".

There are two CAs. Clients trust ca.pem, which signs API, client and service certificates.
peer-ca.pem signs only node certificates. The CA keys stay in DIR: no node needs them.`
}

// Run generates the cluster's files in memory, and writes them only if all were generated.
func (c *secureInitCmd) Run(std *streams) error {
	nodes, err := parseNodeSpecs(c.Nodes)
	if err = errors.Join(err, c.check()); err != nil {
		return &exitError{exitUsage, err}
	}
	if entries, err := os.ReadDir(c.Dir); len(entries) > 0 {
		return fmt.Errorf("%s is not empty, and existing files are never overwritten: "+
			"specify a new directory, or use 'assent secure cert' to renew a certificate or add a node", c.Dir)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	general, err1 := pki.NewAuthority("Assent", time.Now())
	peers, err2 := pki.NewAuthority("Assent nodes", time.Now())
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	files := fileSet{}
	files.addPair(generalCA, general.Pair)
	files.addPair(peerCA, peers.Pair)
	token, hash := login.NewToken()
	identities := fmt.Appendf(nil, "identities:\n  - name: admin\n    roles: [admin]\n    tokens: [%q]\n", hash)
	signing := []byte(signature.NewClusterKey().Text() + "\n")
	for _, n := range nodes {
		if err := files.addNodePairs(n, general, peers, c.ValidFor); err != nil {
			return &exitError{exitUsage, err}
		}
		for name, content := range map[string][]byte{
			generalCA + certExt: general.Cert, peerCA + certExt: peers.Cert,
			identitiesFile: identities, signingKeysFile: signing, settingsFile: []byte(c.settings(n, nodes)),
		} {
			files[filepath.Join(n.name, name)] = content
		}
	}
	if err := files.create(c.Dir); err != nil {
		return err
	}
	return c.printNextSteps(std.out, nodes, token, files.expiry())
}

func (c *secureInitCmd) settings(n nodeSpec, all []nodeSpec) string {
	text := n.securitySettings()
	if c.Data != "" || !c.Existing {
		text += dataSetting(c.Data)
	}
	if c.Existing {
		return text
	}
	text += n.addressSettings(len(all) > 1)
	if len(all) > 1 {
		var initialMembers []string
		for _, o := range all {
			initialMembers = append(initialMembers, o.name+"="+o.address(peerOffset))
		}
		text += fmt.Sprintf("cluster: %q\n", strings.Join(initialMembers, ","))
	}
	return text
}

// printNextSteps prints the admin token and the next steps.
func (c *secureInitCmd) printNextSteps(out io.Writer, nodes []nodeSpec, token string, expiry time.Time) error {
	var endpoints []string
	for _, n := range nodes {
		endpoints = append(endpoints, "https://"+n.address(0))
	}
	authority, err := filepath.Abs(filepath.Join(c.Dir, generalCA+certExt))
	if err != nil {
		return err
	}
	if c.JSON {
		return json.NewEncoder(out).Encode(map[string]any{"token": token, "endpoints": endpoints, "ca": authority, "expires": expiry})
	}
	fmt.Fprintf(out, "Wrote %s. Keep it private: its keys can issue any certificate.\n%s\n\n", c.Dir, describeExpiry(expiry))
	step, flags := "start it there", ""
	if c.Existing {
		step, flags = "restart the nodes one at a time.\n"+
			"Keep their current flags, and add the lines of their current configuration file to the new one", " --accept-plain"
	}
	fmt.Fprintf(out, "Copy each node's folder to its machine (scp -rp), and %s:\n\n", step)
	for _, n := range nodes {
		fmt.Fprintf(out, "  assent serve --config %s%s\n", shellWord(filepath.Join(c.Dir, n.name, settingsFile)), flags)
	}
	fmt.Fprintf(out, "\nThen connect as admin. The token is shown only once:\n\n  export ASSENT_TOKEN=%s\n"+
		"  export ASSENT_ENDPOINTS=%s\n  export ASSENT_ENDPOINTS_CA=%s\n  assent cluster status\n",
		token, shellWord(strings.Join(endpoints, ",")), shellWord(authority))
	if c.Existing {
		fmt.Fprint(out, "\nOnce every client uses https and a credential, restart each node without --accept-plain.\n")
	}
	return nil
}

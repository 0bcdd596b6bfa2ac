package e2e

// Helpers that secure a cluster and its services with the commands of docs/guides/security.md.

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// protect has the nodes start with TLS, logins and signed calls; role is that of the clients.
func (c *cluster) protect(ctx context.Context, role string) {
	c.t.Helper()
	var err error
	if c.secrets, err = c.Protect(ctx, filepath.Join(c.dir, "secure")); err != nil {
		c.t.Fatal(err)
	}
	c.issued = append(strings.Fields(contentOf(c.t, c.secrets.File("n1", "signing.keys"))), c.secrets.Token)
	c.shop = c.newToken(ctx, "shop", role)
}

// transport trusts the cluster's authority, if there is one, and sends a token, if there is one.
func (c *cluster) transport(token string) *serveproc.Bearer {
	c.t.Helper()
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	c.t.Cleanup(transport.CloseIdleConnections)
	if c.secrets != nil {
		var err error
		if transport.TLSClientConfig, err = c.secrets.TLS(); err != nil {
			c.t.Fatal(err)
		}
	}
	return &serveproc.Bearer{Transport: transport, Token: token}
}

// distribute gives every node a file.
func (c *cluster) distribute(name, content string) {
	c.t.Helper()
	for _, n := range c.Nodes {
		replaceFile(c.t, c.secrets.File(n.Name, name), content)
	}
}

// changeTokens runs `assent token` on the identities of one node, and gives them to the others.
func (c *cluster) changeTokens(ctx context.Context, args ...string) string {
	c.t.Helper()
	file := c.secrets.File("n1", "identities.yaml")
	out := command(ctx, c.t, c.binary, "", append(append([]string{"token"}, args...), "--identities", file)...)
	c.distribute("identities.yaml", contentOf(c.t, file))
	return out
}

// newToken creates a token and writes it to the holder's file.
func (c *cluster) newToken(ctx context.Context, name, role string) string {
	c.t.Helper()
	token := regexp.MustCompile(`assent_\w+`).FindString(c.changeTokens(ctx, "new", name, "--role", role))
	c.issued = append(c.issued, token)
	replaceFile(c.t, c.tokenFile(name), token)
	return token
}

func (c *cluster) tokenFile(name string) string { return filepath.Join(c.dir, name+".token") }

// serviceKey writes a service's key from the given secrets to its key file, and returns the
// path.
func (c *cluster) serviceKey(ctx context.Context, name string, of *serveproc.Secrets) string {
	c.t.Helper()
	key := command(ctx, c.t, c.binary, "whsec_", "service", "key", name, "--signing-keys", of.File("n1", "signing.keys"))
	c.issued = append(c.issued, strings.Fields(key)...)
	file := filepath.Join(c.dir, name+".keys")
	replaceFile(c.t, file, key)
	return file
}

// serviceEnv lets a service register itself and do nothing else, and has it check signatures.
func (c *cluster) serviceEnv(ctx context.Context, name string) []string {
	c.t.Helper()
	c.newToken(ctx, name, "register:"+name)
	return []string{
		"ASSENT_TOKEN_FILE=" + c.tokenFile(name), "ASSENT_ENDPOINTS_CA=" + c.secrets.CAFile(),
		"ASSENT_SERVICE_KEY_FILE=" + c.serviceKey(ctx, name, c.secrets),
	}
}

// certify issues or renews the certificate of a node, a client or a service.
func (c *cluster) certify(ctx context.Context, kind, holder string) {
	c.t.Helper()
	command(ctx, c.t, c.binary, "wrote", "secure", "cert", c.secrets.Dir, "--"+kind, holder)
}

// protectService has a ledger or an agent start with serviceEnv, and with TLS for nodes alone.
func (c *cluster) protectService(ctx context.Context, name string, service *child) {
	c.t.Helper()
	c.certify(ctx, "service", name+"=127.0.0.1")
	pair := filepath.Join(c.secrets.Dir, "services", name)
	service.env = append(service.env, c.serviceEnv(ctx, name)...)
	service.args = append(service.args, "--tls-cert", pair+".pem", "--tls-key", pair+".key", "--caller-ca", c.secrets.PeerCAFile(), "--caller-name", "*")
}

// coveredBooks starts two ledgers whose accounts are never empty, protected if the cluster is.
func (c *cluster) coveredBooks(ctx context.Context) map[string]*child {
	c.t.Helper()
	c.bank.covered = true
	books, names := map[string]*child{}, []string{"bank-a", "bank-b"}
	for _, name := range names {
		book := &child{log: filepath.Join(c.dir, name+".log"), env: []string{c.endpoints()}, args: []string{
			"ledger", "--name", name, "--dir", c.dir, "--listen", porttest.Address(c.t),
			"--accounts", fmt.Sprint(accounts + ownAccounts), "--balance", fmt.Sprint(bookBalance),
		}}
		if c.secrets != nil {
			c.protectService(ctx, name, book)
		}
		book.start(c.t, c.binary)
		c.t.Cleanup(book.kill)
		books[name] = book
		c.bank.places = append(c.bank.places, &sqlitePlace{name, filepath.Join(c.dir, name+".db"), (accounts + ownAccounts) * bookBalance})
	}
	for _, n := range c.Nodes {
		registered(ctx, c.t, n, names)
	}
	return books
}

func (c *cluster) endpoints() string { return "ASSENT_ENDPOINTS=" + strings.Join(c.URLs(), ",") }

// goesOn waits for further commits.
func (c *cluster) goesOn(ctx context.Context) {
	c.t.Helper()
	for want := c.bank.committed.Load() + 20; c.bank.committed.Load() < want; {
		if err := c.bank.progress(ctx, 1); err != nil || c.t.Failed() {
			c.t.Fatal(err, "; ", c.caller.seen())
		}
	}
}

// allCommitted audits a covered bank.
func (c *cluster) allCommitted(ctx context.Context) {
	c.t.Helper()
	if c.quiet(ctx) {
		c.bank.audit(ctx, c.t)
	}
	if left := len(c.bank.legs) - int(c.bank.committed.Load()); left > 0 {
		c.t.Errorf("%d transfers were not committed: %v", left, c.bank.reasons)
	}
}

// logs returns the logs of nodes and services, including audit lines.
func (c *cluster) logs() string {
	c.t.Helper()
	var all strings.Builder
	files, _ := filepath.Glob(filepath.Join(c.dir, "*.log")) // the pattern is valid
	for _, file := range files {
		all.WriteString(contentOf(c.t, file))
	}
	return all.String()
}

func contentOf(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func replaceFile(t *testing.T, file, content string) {
	t.Helper()
	if err := os.WriteFile(file+".next", []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(file+".next", file); err != nil {
		t.Fatal(err)
	}
}

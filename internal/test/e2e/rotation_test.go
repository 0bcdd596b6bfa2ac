//go:build integration

package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/node/auth/login/jwttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// rotation is a protected cluster with two ledgers. Its clients are "shop", with a token,
// "till", with a certificate, and a monitor with JWTs.
type rotation struct {
	*cluster
	books    map[string]*child
	underWay sync.RWMutex // read-locked by each request of the shop
	sso      *jwttest.Issuer
	// replacing keeps the monitor out of the instants in which a node's key has been replaced but its certificate has not,
	// or in which the issuer withdraws the key of the JWT in flight.
	replacing sync.Mutex
}

// TestSecretRotationUnderLoadFailsNoRequest replaces every secret of a cluster under load, without a restart: tokens, all
// certificates, both CAs, the signing key and an issuer's key. No request or call to a service may fail, and no finding may appear.
// Afterwards each old secret is rejected where its successor is accepted.
//
//tiers:deep
func TestSecretRotationUnderLoadFailsNoRequest(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	// Requests that fail for an election on a busy machine would be blamed on the rotation.
	r := &rotation{cluster: clusterOf(t, serveproc.NewPlainCluster, 1, "--election-timeout", "3s", "--prepare-timeout", "1m", "--finish-timeout", "1m")}
	r.protect(ctx, "submit:bank-*")
	r.certify(ctx, "client", "till")
	r.sso = jwttest.Start(t)
	r.distribute("identities.yaml", contentOf(t, r.secrets.File("n1", "identities.yaml"))+
		"  - {name: till, roles: [\"submit:bank-*\", read], certificates: [till]}\n"+
		fmt.Sprintf("issuers: [{issuer: %q, ca: %q, audience: assent, rules: [{claim: sub, value: shop, roles: [read]}]}]\n", r.sso.URL, r.sso.CA))
	r.start(ctx)
	r.books = r.coveredBooks(ctx)
	old := &serveproc.Secrets{Dir: filepath.Join(r.dir, "old"), Token: r.secrets.Token}
	if err := os.CopyFS(old.Dir, os.DirFS(r.secrets.Dir)); err != nil {
		t.Fatal(err)
	}
	oldTokens, oldSignature := []string{old.Token, r.shop, contentOf(t, r.tokenFile("bank-a"))}, r.signed(ctx)

	l := r.work(ctx)
	stopMonitor := r.monitor(ctx)
	defer stopMonitor()
	r.rotate(ctx)
	stopMonitor()
	l.stop()
	r.nothingFailed(ctx)

	for _, n := range r.Nodes {
		for _, token := range oldTokens {
			if status, answer := (testkit.Request{Method: "GET", URL: n.URL + "/v1/services", Transport: r.transport(token)}).Send(ctx, t); status != http.StatusUnauthorized {
				t.Errorf("%s: status %d for an old token, want 401: %s", n.Name, status, answer)
			}
		}
	}
	r.probe(ctx, r.secrets, r.signed(ctx), true)
	r.probe(ctx, old, oldSignature, false)

	// Connections outlive their certificates, so test new connections to processes that
	// started with the old ones.
	l = r.work(ctx)
	r.books["bank-a"].kill()
	r.books["bank-a"].start(t, r.binary)
	r.Nodes[0].Terminate()
	if err := r.Nodes[0].Start(ctx, hashChecks); err != nil {
		t.Fatal(err)
	}
	r.goesOn(ctx)
	l.stop()
	r.allCommitted(ctx)
}

// RoundTrip sends a request as the shop, on a new connection and with the current credential
// files.
func (r *rotation) RoundTrip(req *http.Request) (*http.Response, error) {
	r.underWay.RLock()
	defer r.underWay.RUnlock()
	config, err := r.secrets.TLS()
	if err != nil {
		return nil, err
	}
	token, err := os.ReadFile(r.tokenFile("shop"))
	if err != nil {
		return nil, err
	}
	return (&serveproc.Bearer{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Token: string(token)}).RoundTrip(req)
}

// work has the shop transfer at every node and read in one phase, and the till
// transfer with the Go client.
func (r *rotation) work(ctx context.Context) *load {
	client, err := assent.New(assent.Config{Endpoints: r.URLs(), Credentials: assent.Credentials{
		CertFile: r.secrets.File("clients", "till.pem"), KeyFile: r.secrets.File("clients", "till.key"), CAFile: r.secrets.CAFile(),
	}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(client.Close)
	r.client, r.caller.client = client, &http.Client{Transport: r, Timeout: patience}
	l, working := r.newLoad(ctx)
	r.oneShots(working, l, len(r.Nodes))
	r.stepByStep(working, l, 2, deferred)
	reads := &ledger.Load{Coordinator: r.Nodes[1].URL, Clients: 1, Transport: r, Operations: func(string) []any {
		return []any{assent.Operation{Service: "bank-b", Payload: ledger.Operation{Op: "list", Key: "k"}, Locks: []assent.Lock{assent.Exclusive("k")}}}
	}}
	l.all.Go(func() {
		if err := reads.Run(working, patience); err != nil || reads.Aborted.Load() > 0 {
			r.t.Errorf("%d reads aborted: %v", reads.Aborted.Load(), err)
		}
	})
	r.goesOn(ctx)
	return l
}

func (r *rotation) replace(do func()) {
	r.replacing.Lock()
	defer r.replacing.Unlock()
	do()
}

// monitor waits until the cluster has settled. It then fails the test if a node reports a problem before stop returns.
func (r *rotation) monitor(ctx context.Context) (stop func()) {
	testkit.EventuallyContext(ctx, r.t, func() error { return r.checkFindings(ctx) })
	stopping := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for last := false; !last; {
			select {
			case <-stopping:
				last = true
			case <-time.After(noticedWithin / 4):
			}
			if err := r.checkFindings(ctx); err != nil {
				r.t.Error(err)
				return
			}
		}
	})
	return sync.OnceFunc(func() {
		close(stopping)
		running.Wait()
	})
}

// checkFindings reads the findings of every node with a new JWT. It ignores log_slow, which depends on the machine.
func (r *rotation) checkFindings(ctx context.Context) error {
	r.replacing.Lock()
	defer r.replacing.Unlock()
	config, err := r.secrets.TLS()
	if err != nil {
		return err
	}
	transport := &serveproc.Bearer{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Token: r.sso.Sign(nil)}
	for _, n := range r.Nodes {
		status, body, err := testkit.Request{URL: n.URL + "/v1/findings", Transport: transport}.Do(ctx)
		if err != nil {
			return err
		}
		var list struct {
			Findings []struct{ Severity, Kind, Cause string }
		}
		if status != http.StatusOK || json.Unmarshal([]byte(body), &list) != nil {
			return fmt.Errorf("%s: %d %s", n.Name, status, body)
		}
		for _, f := range list.Findings {
			if (f.Severity == "warning" || f.Severity == "critical") && f.Kind != "log_slow" {
				return fmt.Errorf("%s reports %v", n.Name, f)
			}
		}
	}
	return nil
}

// noticedWithin is the documented time for a changed file to take effect. The test allows no
// more.
const noticedWithin = time.Second

// pause waits between two steps, as an operator would.
func (r *rotation) pause(ctx context.Context) {
	r.t.Helper()
	time.Sleep(noticedWithin)
	r.underWay.Lock()
	r.underWay.Unlock() //nolint:staticcheck // it has waited for the requests that began before
	r.goesOn(ctx)
}

func (r *rotation) rotate(ctx context.Context) {
	t := r.t
	next, err := r.NewSecrets(ctx, filepath.Join(r.dir, "next"))
	if err != nil {
		t.Fatal(err)
	}
	roles := map[string]string{"admin": "admin", "shop": "submit:bank-*", "bank-a": "register:bank-a", "bank-b": "register:bank-b"}
	trust := func(all ...*serveproc.Secrets) {
		for _, name := range []string{"ca.pem", "peer-ca.pem", "signing.keys"} {
			content := ""
			for _, s := range all {
				content += contentOf(t, s.File("n1", name))
			}
			r.distribute(name, content)
			if filepath.Ext(name) == ".pem" { // which clients and services have, too
				replaceFile(t, filepath.Join(r.secrets.Dir, name), content)
			}
		}
	}

	// Trust both the old and the new secrets.
	trust(next, r.secrets)
	for name, role := range roles {
		r.newToken(ctx, name, role)
	}
	r.pause(ctx)

	// Switch to the new secrets.
	for _, name := range []string{"ca.key", "peer-ca.key"} {
		replaceFile(t, filepath.Join(r.secrets.Dir, name), contentOf(t, filepath.Join(next.Dir, name)))
	}
	for _, n := range r.Nodes {
		r.replace(func() {
			command(ctx, t, r.binary, "wrote", "secure", "cert", r.secrets.Dir, "--node", n.Name, "--valid-for", "24h")
		})
		r.goesOn(ctx)
	}
	r.replace(r.sso.Rotate)
	r.certify(ctx, "client", "till")
	for name := range r.books {
		r.certify(ctx, "service", name)
		r.serviceKey(ctx, name, next)
	}
	r.pause(ctx)

	// Revoke the old secrets.
	trust(next)
	for name := range roles {
		r.changeTokens(ctx, "revoke", name, "--old")
	}
	r.pause(ctx)
	r.secrets.Token = contentOf(t, r.tokenFile("admin"))
	for _, n := range r.Nodes {
		if err := n.Protect(r.secrets); err != nil {
			t.Fatal(err)
		}
	}
}

// nothingFailed also looks for failures that a retry has hidden.
func (r *rotation) nothingFailed(ctx context.Context) {
	if len(r.caller.failures) > 0 {
		r.t.Error(r.caller.seen())
	}
	for _, line := range regexp.MustCompile(`.*(UNAUTHENTICATED|PERMISSION_DENIED|bad certificate|unknown authority).*`).FindAllString(r.logs(), 5) {
		r.t.Error(line)
	}
	for _, n := range r.Nodes {
		metrics, err := n.Get(ctx, "/metrics")
		if err != nil {
			r.t.Fatal(err)
		}
		for _, line := range regexp.MustCompile(`(?m)^assent_call_retries_total.* [1-9]\d*$`).FindAll(metrics, -1) {
			r.t.Errorf("%s: %s", n.Name, line)
		}
	}
}

// signed returns the headers for listing bank-a's prepared branches, signed with the current
// key.
func (r *rotation) signed(ctx context.Context) http.Header {
	header := http.Header{}
	for line := range strings.Lines(command(ctx, r.t, r.binary, "Signature", "service", "key", "bank-a", "--in-doubt", "--signing-keys", r.secrets.File("n1", "signing.keys"))) {
		name, value, _ := strings.Cut(line, ":")
		header.Set(name, strings.TrimSpace(value))
	}
	return header
}

// probe tests each certificate and the signature in an otherwise valid request. Servers must
// present certificates from the new CAs.
func (r *rotation) probe(ctx context.Context, s *serveproc.Secrets, signature http.Header, good bool) {
	judge := func(what string, err error) {
		if (err == nil) != good {
			r.t.Errorf("%s in %s: %v", what, s.Dir, err)
		}
	}
	for _, n := range r.members(ctx) {
		judge("the client's certificate", r.getAs(ctx, s.File("clients", "till"), n.HTTP+"/v1/services", http.Header{}))
		judge("a node's certificate at a node", r.dialAs(s.File("n1", "peer"), n.Peer))
	}
	inDoubt := "https://" + r.books["bank-a"].listens() + "/assent/in-doubt"
	judge("a node's certificate at a service", r.getAs(ctx, s.File("n1", "peer"), inDoubt, r.signed(ctx)))
	judge("the signing key", r.getAs(ctx, r.secrets.File("n1", "peer"), inDoubt, signature))
}

// showing presents a key pair regardless of which CAs the server accepts.
func (r *rotation) showing(config *tls.Config, pair string) {
	own, err := tls.LoadX509KeyPair(pair+".pem", pair+".key")
	if err != nil {
		r.t.Fatal(err)
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
}

func (r *rotation) getAs(ctx context.Context, pair, url string, header http.Header) error {
	transport := r.transport("")
	r.showing(transport.TLSClientConfig, pair)
	status, _, err := testkit.Request{URL: url, Header: header, Transport: transport, NoRedirect: true}.Do(ctx)
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("%d %s", status, http.StatusText(status))
	}
	return err
}

// dialAs connects to the peer port and disconnects. A rejection arrives only after the
// handshake.
func (r *rotation) dialAs(pair, address string) error {
	config, err := r.secrets.PeerTLS("n1")
	if err != nil {
		return err
	}
	r.showing(config, pair)
	c, err := tls.Dial("tcp", address, config)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := errors.Join(c.SetDeadline(time.Now().Add(patience)), c.CloseWrite()); err != nil {
		return err
	}
	_, err = io.ReadAll(c)
	return err
}

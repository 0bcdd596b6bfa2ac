package discovery_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func saved(t *testing.T, file, text string, mode os.FileMode) string {
	t.Helper()
	if file == "" {
		file = filepath.Join(t.TempDir(), "file")
	}
	if err := errors.Join(os.WriteFile(file, []byte(text), mode), os.Chmod(file, mode)); err != nil {
		t.Fatal(err)
	}
	return file
}

// guarded is a node that lists its members only to an authenticated caller.
type guarded struct {
	*httptest.Server
	wants, members atomic.Value // strings: a token or a certificate's name; JSON
	asked, tokens  atomic.Int32
}

// newGuarded serves TLS if it has an authority.
func newGuarded(t *testing.T, cluster string, ca *pki.Authority) *guarded {
	g := &guarded{}
	g.Server = porttest.NewUnstartedServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		g.asked.Add(1)
		who, bearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if bearer {
			g.tokens.Add(1)
		} else if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			who = r.TLS.PeerCertificates[0].DNSNames[0]
		}
		w.Header().Set("Assent-Cluster", cluster)
		switch {
		case who == g.wants.Load():
			fmt.Fprintf(w, `{"cluster":%q,"shards":1,"nodes":[%s]}`, cluster, g.members.Load())
		case who == "" && r.URL.Path == "/v1/cluster":
			fmt.Fprintf(w, `{"cluster":%q}`, cluster)
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	if ca == nil {
		g.Start()
	} else {
		own := testkit.Must(testkit.Must(ca.Issue(pki.Server, time.Now(), time.Hour, "127.0.0.1")).TLS())
		g.EnableHTTP2, g.TLS = true, &tls.Config{Certificates: []tls.Certificate{own}, ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: ca.Pool()}
		g.StartTLS()
	}
	t.Cleanup(g.Close)
	g.wants.Store("first")
	g.advertise("full", g.URL)
	return g
}

func (g *guarded) advertise(protection string, urls ...string) {
	var list []string
	for _, u := range urls {
		list = append(list, fmt.Sprintf(`{"id":%q,"http":%[1]q,"state":"up","protection":%q}`, u, protection))
	}
	g.members.Store(strings.Join(list, ","))
}

func loggedIn(t *testing.T, c discovery.Credentials, urls ...string) *discovery.Nodes {
	n := testkit.Must(discovery.New(discovery.Config{Endpoints: urls, Credentials: c}))
	t.Cleanup(n.Close)
	return n
}

func wantStatus(t *testing.T, n *discovery.Nodes, status int) {
	t.Helper()
	if a, err := n.Do(t.Context(), &discovery.Request{Method: http.MethodGet, Path: "/v1/services"}); err != nil || a.Status != status {
		t.Fatalf("%+v, %v; want status %d", a, err, status)
	}
}

func TestTokenStaysInItsCluster(t *testing.T) {
	seed, member, stranger := newGuarded(t, "a", nil), newGuarded(t, "a", nil), newGuarded(t, "b", nil)
	seed.advertise("full", seed.URL, stranger.URL, member.URL)
	member.advertise("full", stranger.URL, member.URL)
	token := discovery.Credentials{Token: "first"}
	n := loggedIn(t, token, seed.URL)
	wantStatus(t, n, 200)
	seed.Close()
	wantStatus(t, n, 200)
	if stranger.asked.Load() == 0 {
		t.Error("the advertised address was not tried")
	}

	redirect := httptest.NewServer(http.RedirectHandler(stranger.URL, http.StatusTemporaryRedirect))
	defer redirect.Close()
	for _, client := range []*http.Client{nil, redirect.Client()} {
		n := testkit.Must(discovery.New(discovery.Config{Endpoints: []string{redirect.URL}, Credentials: token, HTTPClient: client}))
		wantStatus(t, n, http.StatusTemporaryRedirect)
		n.Close()
	}
	if got := stranger.tokens.Load(); got != 0 {
		t.Errorf("another cluster got the token %d times, want 0", got)
	}
}

func TestMembersAreLearnedFromSeveralGuardedSeeds(t *testing.T) {
	a, b, c := newGuarded(t, "a", nil), newGuarded(t, "a", nil), newGuarded(t, "a", nil)
	for _, g := range []*guarded{a, b, c} {
		g.advertise("full", a.URL, b.URL, c.URL)
	}
	n := loggedIn(t, discovery.Credentials{Token: "first"}, a.URL, b.URL)
	for end := time.Now().Add(20 * time.Second); !slices.Contains(n.URLs(), c.URL); {
		if wantStatus(t, n, 200); time.Now().After(end) {
			t.Fatalf("known URLs are still %v", n.URLs())
		}
	}
}

func TestNoDowngradeToAnAdvertisedAddress(t *testing.T) {
	ca := testkit.Must(pki.NewAuthority("test", time.Now()))
	seed, other, plain := newGuarded(t, "a", ca), newGuarded(t, "a", ca), newGuarded(t, "a", nil)
	seed.advertise("none", plain.URL, other.URL)
	n := loggedIn(t, discovery.Credentials{Token: "first", CAFile: saved(t, "", string(ca.Cert), 0o644)}, seed.URL)
	wantStatus(t, n, 200)
	if !slices.Equal(n.URLs(), []string{other.URL}) || plain.asked.Load() != 0 {
		t.Errorf("known URLs = %v, plaintext requests = %d; want only the TLS node and 0", n.URLs(), plain.asked.Load())
	}
}

func TestClientsKeepTheirSchemeDuringAnUpgrade(t *testing.T) {
	for advertised, ca := range map[string]*pki.Authority{"https://": nil, "http://": testkit.Must(pki.NewAuthority("test", time.Now()))} {
		seed, other := newGuarded(t, "a", ca), newGuarded(t, "a", ca)
		for _, g := range []*guarded{seed, other} {
			g.wants.Store("")
			g.advertise("upgrading", advertised+other.Listener.Addr().String())
		}
		var c discovery.Credentials
		if ca != nil {
			c.CAFile = saved(t, "", string(ca.Cert), 0o644)
		}
		n := loggedIn(t, c, seed.URL)
		wantStatus(t, n, 200)
		seed.Close()
		wantStatus(t, n, 200)
	}
}

func TestRenewedCredentialsFailNoRequest(t *testing.T) {
	ca := testkit.Must(pki.NewAuthority("test", time.Now()))
	g := newGuarded(t, "a", ca)
	var token, cert, key string
	renew := func(name string) {
		pair := testkit.Must(ca.Issue(pki.Client, time.Now(), time.Hour, name))
		token, cert, key = saved(t, token, name+"\r\n", 0o640), saved(t, cert, string(pair.Cert), 0o644), saved(t, key, string(pair.Key), 0o600)
		g.wants.Store(name)
	}
	renew("first")
	t.Setenv(discovery.EnvAuthorities, saved(t, "", string(ca.Cert), 0o644))
	t.Setenv(discovery.EnvTokenFile, token)
	byToken, byCert := loggedIn(t, discovery.Credentials{}, g.URL), loggedIn(t, discovery.Credentials{CertFile: cert, KeyFile: key}, g.URL)
	both := func(status int) {
		t.Helper()
		wantStatus(t, byToken, status)
		wantStatus(t, byCert, status)
	}
	both(200)
	renew("second")
	both(200)
	saved(t, token, "", 0o600) // half written
	saved(t, key, "", 0o600)
	g.wants.Store("third")
	both(401)
	g.wants.Store("second")
	both(200)
}

func TestInvalidCredentialsAreRejected(t *testing.T) {
	const secret = "assent_0123456789abcdefghijklmnopqrstuvwxyz"
	file := func(text string, mode os.FileMode) string { return saved(t, "", text, mode) }
	for want, c := range map[string]discovery.Credentials{
		"chmod o-rw":           {TokenFile: file(secret, 0o644)},
		"is empty":             {TokenFile: file("\n", 0o600)},
		"the token alone":      {TokenFile: file(secret+"\n"+secret, 0o600)},
		"is the hash":          {Token: "sha256:00"},
		"looks like a token":   {TokenFile: secret},
		"specify only one":     {Token: secret, TokenFile: file(secret, 0o600)},
		"must be set together": {CertFile: file("", 0o600)},
		"has a password":       {CertFile: file(string(testkit.Must(pki.NewAuthority("test", time.Now())).Cert), 0o600), KeyFile: file("Proc-Type: 4,ENCRYPTED", 0o600)},
	} {
		if _, err := discovery.New(discovery.Config{Credentials: c}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	// New opens no connection.
	_, err := discovery.New(discovery.Config{Endpoints: []string{"http://assent.invalid"}, Credentials: discovery.Credentials{Token: secret}})
	if err == nil || !strings.Contains(err.Error(), "use https://") {
		t.Errorf("token over plaintext: %v", err)
	}
}

//go:build integration

package console_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/node/server"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// visit gets a page, or posts the form if there is one, and follows redirects.
func visit(t *testing.T, client *http.Client, address string, form url.Values) (status int, body string) {
	t.Helper()
	defer client.CloseIdleConnections()
	send := func() (*http.Response, error) { return client.Get(address) }
	if form != nil {
		send = func() (*http.Response, error) { return client.PostForm(address, form) }
	}
	response, err := send()
	testkit.NoError(t, err)
	defer response.Body.Close()
	return response.StatusCode, string(testkit.Must(io.ReadAll(response.Body)))
}

func TestClientCertificateLogsInWithItsRoles(t *testing.T) {
	t.Parallel()
	authority := testkit.Must(pki.NewAuthority("test", time.Now()))
	certify := func(name string) tls.Certificate {
		return testkit.Must(testkit.Must(authority.Issue(pki.Server|pki.Client, time.Now(), time.Hour, name)).TLS())
	}
	file, own := filepath.Join(t.TempDir(), "identities.yaml"), certify("127.0.0.1")
	testkit.NoError(t, os.WriteFile(file, []byte(`identities:
  - {name: operator, roles: [operate], certificates: [operator.example]}
  - {name: viewer, roles: [read], certificates: [viewer.example]}
`), 0o600))
	w := newWorldWith(t, func(cfg *node.Config) {
		cfg.API.Logins.Identities = testkit.Must(login.Open(file, slog.New(slog.DiscardHandler)))
		cfg.API.TLS = &server.TLS{Certificate: func() *tls.Certificate { return &own }, ClientAuthorities: authority.Pool}
	}, 1)
	as := func(name string) *http.Client {
		config := &tls.Config{RootCAs: authority.Pool(), Certificates: []tls.Certificate{certify(name + ".example")}}
		return &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	}
	console := fmt.Sprintf("https://%s/console/", w.HTTP)

	if _, page := visit(t, as("stranger"), console, nil); !strings.Contains(page, "Use an API token") {
		t.Errorf("a certificate without an identity is not asked to log in:\n%s", page)
	}
	if _, page := visit(t, as("viewer"), console, nil); !strings.Contains(page, "Logged in as </span>viewer") || strings.Contains(page, "Log out") {
		t.Errorf("want the viewer's name, and no logout, which could not end this login:\n%s", page)
	}
	for name, want := range map[string]int{"viewer": 403, "operator": 200} {
		if status, page := visit(t, as(name), console+"drain?node=n1", url.Values{"reason": {"kernel"}}); status != want {
			t.Errorf("%s drains a node: status %d, want %d\n%s", name, status, want, page)
		}
	}
	w.wantAudit("drain", "operator", "kernel")
}

// The proxy terminates TLS, strips a prefix, and sends each request to another node.
func TestJWTLoginWorksBehindALoadBalancer(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, "read")
	var requests atomic.Int32
	proxy := httptest.NewTLSServer(http.StripPrefix("/assent", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(testkit.Must(url.Parse(w.nodes[int(requests.Add(1))%len(w.nodes)].URL())))
		r.SetXForwarded()
		r.Out.Host = r.In.Host
	}}))
	defer proxy.Close()
	client, console := proxy.Client(), proxy.URL+"/assent/console/"
	client.Jar = testkit.Must(cookiejar.New(nil))
	logIn := func(claims map[string]any) (int, string) {
		return visit(t, client, console+"login?back=cluster", url.Values{"token": {w.sso.Sign(claims)}})
	}

	if status, _ := logIn(map[string]any{"groups": []string{"ops"}, "exp": time.Now().Add(-time.Hour).Unix()}); status != 401 {
		t.Errorf("an expired JWT: status %d, want 401", status)
	}
	if _, page := logIn(map[string]any{"groups": []string{"ops"}}); !strings.Contains(page, "<h1>Cluster</h1>") {
		t.Fatalf("the login does not lead back:\n%s", page)
	}
	if cookies := client.Jar.Cookies(testkit.Must(url.Parse(proxy.URL + "/other/"))); len(cookies) > 0 {
		t.Error("other applications behind the proxy get the token")
	}
	if _, page := visit(t, client, console+"drain?node=n2", url.Values{"reason": {"kernel"}}); !strings.Contains(page, "n2 is drained.") {
		t.Errorf("the next node does not show the result:\n%s", page)
	}
	testkit.Await(t, "n1 knows of the drain", func() bool { return testkit.Must(w.Cluster(t.Context())).Members[1].Draining })
	w.wantAudit("drain", "sso#shop", "kernel")

	visit(t, client, console+"logout", url.Values{})
	for range w.nodes {
		if _, page := visit(t, client, console, nil); !strings.Contains(page, "Use an API token") {
			t.Errorf("a node still accepts the login:\n%s", page)
		}
	}
}

// sibling opens another tab with the same cookies.
func (b *tab) sibling() *tab {
	ctx, stop := chromedp.NewContext(b.ctx)
	b.t.Cleanup(stop)
	testkit.NoError(b.t, chromedp.Do(ctx))
	return &tab{t: b.t, ctx: ctx}
}

func TestLogoutClearsOtherTabsAndNamesOtherLogins(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, "admin")
	_, ids := w.owingBank("a")
	b := newTab(t)
	for _, n := range w.nodes[:2] {
		b.open(n.URL() + "/console/")
		b.fill("token", w.tokens["admin"])
		b.use("Log in")
	}
	page, form := b.sibling(), b.sibling()
	page.arrive(w.console+"transaction?id="+ids[0], "bank-b")
	form.arrive(w.console+"settle?branch=2&id="+ids[0], "secret-payload")

	b.open(w.console)
	b.use("Log out")
	b.see("You are logged out", "If you have also logged in at another node, that login remains", "n2 n3")
	b.inspect("logout")
	page.see("Use an API token")
	form.see("Use an API token")
	b.use("n2")
	b.see("Logged in as admin")
}

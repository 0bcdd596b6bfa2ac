package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// through returns a Config.Proxy that sends everything to the proxy at raw, with credentials.
func through(t *testing.T, raw string) func(*url.URL) (*url.URL, error) {
	t.Helper()
	u, err := url.Parse(raw)
	if err != nil {
		t.Fatal(err)
	}
	u.User = url.UserPassword("assent", "p@ss canary")
	return func(*url.URL) (*url.URL, error) { return u, nil }
}

const proxyCredentials = "Basic YXNzZW50OnBAc3MgY2FuYXJ5"

// unresolved is a resolver that knows no name, as is common behind a proxy.
func unresolved(_ context.Context, host string) ([]string, error) {
	return nil, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
}

// proxyTo is a proxy that sends every request and tunnel to one service, and reports the targets.
func proxyTo(t *testing.T, service *httptest.Server, targets chan<- string) http.HandlerFunc {
	var tunnels sync.WaitGroup
	t.Cleanup(tunnels.Wait)
	return func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Proxy-Authorization"); got != proxyCredentials {
			t.Errorf("Proxy-Authorization is %q", got)
		}
		targets <- r.Method + " " + r.RequestURI
		if r.Method != http.MethodConnect {
			r.Header.Del("Proxy-Authorization")
			service.Config.Handler.ServeHTTP(w, r)
			return
		}
		far, err := net.Dial("tcp", service.Listener.Addr().String())
		if err != nil {
			t.Error(err)
			return
		}
		near, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		tunnels.Add(1) // after the response, the test may already be waiting for the tunnels
		defer tunnels.Done()
		// The response must come first, because a gRPC server sends its settings as soon as it has a connection.
		fmt.Fprint(near, "HTTP/1.0 200 Connection established\r\n\r\n")
		for _, ends := range [][2]net.Conn{{near, far}, {far, near}} {
			tunnels.Go(func() {
				_, _ = io.Copy(ends[0], ends[1])
				_ = ends[0].Close()
			})
		}
	}
}

func TestCallsGoThroughTheProxy(t *testing.T) {
	for _, c := range []struct {
		secureProxy bool
		url, target string
		requests    int // that the proxy sees for three calls
	}{
		{false, "http://example.com", "POST http://example.com/book", 3},
		{true, "http://example.com:81", "POST http://example.com:81/book", 3},
		{false, "https://example.com", "CONNECT example.com:443", 1},
		{true, "https://example.com:444", "CONNECT example.com:444", 1},
	} {
		t.Run(c.target, func(t *testing.T) {
			service := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Proxy-Authorization") != "" || !strings.HasSuffix(c.url, "//"+r.Host) {
					t.Errorf("the service %s got %v", r.Host, r.Header)
				}
				_, _ = io.Copy(w, r.Body)
			}))
			t.Cleanup(service.Close)
			targets := make(chan string, 3)
			proxy := httptest.NewUnstartedServer(proxyTo(t, service, targets))
			if c.secureProxy {
				proxy.StartTLS()
			} else {
				proxy.Start()
			}
			t.Cleanup(proxy.Close)
			roots := x509.NewCertPool()
			roots.AddCert(service.Certificate())
			cl := newClient(t, Config{Proxy: through(t, proxy.URL), Lookup: unresolved, TLS: &tls.Config{RootCAs: roots}, DialTimeout: deadline})
			for range 3 {
				if r := ask(t, cl, act(rm.Do), withAction(c.url)); told(r) != `executed {"room":"12"}` {
					t.Fatal(told(r))
				}
			}
			if n, target := len(targets), <-targets; n != c.requests || target != c.target {
				t.Errorf("the proxy saw %d requests, first %s", n, target)
			}
		})
	}
}

func TestAFailedTunnelIsUndelivered(t *testing.T) {
	for status, want := range map[int]string{
		407: "status 407 to CONNECT example.com:443: check the user and password",
		403: "status 403 to CONNECT example.com:443: allow the destination",
		502: "status 502 to CONNECT",
		422: "status 422 to CONNECT",
		0:   "no connection within",
	} {
		proxy := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if status == 0 {
				<-r.Context().Done()
				return
			}
			w.WriteHeader(status)
		})
		book := rm.Action{DoURL: "https://example.com/book", Refused: []int{403, 407, 502}, Timeout: deadline}
		if status == 0 {
			book.Timeout = 50 * time.Millisecond
		}
		r := ask(t, newClient(t, Config{Proxy: through(t, proxy.URL), Lookup: unresolved}), act(rm.Do), offering(book))
		if r.Kind != rm.Indefinite || !r.Undelivered || !strings.Contains(r.Reason, want) || strings.Contains(r.Reason, "canary") {
			t.Errorf("status %d: result = %+v, want undelivered with a hint and no password", status, r)
		}
	}
}

// offering is an endpoint whose action "book" is a.
func offering(a rm.Action) rm.Endpoint {
	return rm.Endpoint{MaxInFlight: 16, Actions: map[string]rm.Action{"book": a}}
}

func TestProxyErrorIsNotARefusal(t *testing.T) {
	for _, c := range []struct {
		status              int
		header, value, body string
		proxys              bool
	}{
		{407, "Proxy-Authenticate", "Basic", "", true},
		{403, "X-Squid-Error", "ERR_ACCESS_DENIED 0", "", true},
		{400, "Server", "tinyproxy/1.11.1", "", true},
		{502, "Proxy-Status", "egress; error=connection_terminated", "", true},
		{403, "Content-Type", "text/html", "<b>Blocked</b> " + proxyCredentials, true},
		{403, "Proxy-Status", "egress; received-status=403", `{"reason":"card blocked"}`, false},
		{400, "Content-Type", "text/html", "<html>No such room</html>", false},
	} {
		proxy := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(c.header, c.value)
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		})
		cl := newClient(t, Config{Proxy: through(t, proxy.URL), Lookup: unresolved})
		r := ask(t, cl, act(rm.Do), offering(rm.Action{DoURL: "http://example.com/book", Refused: []int{c.status}, Timeout: deadline}))
		blamed := r.Kind == rm.Indefinite && strings.HasPrefix(r.Reason, "proxy 127.0.0.1:")
		if blamed != c.proxys || !blamed && r.Kind != rm.Refused || r.Undelivered != (c.status == 407) || strings.Contains(r.Reason, proxyCredentials) {
			t.Errorf("%d with %s: %+v", c.status, c.header, r)
		}
	}
}

// The proxy here responds by itself and forwards nothing.
func TestNetworkRestrictionsApplyBehindAProxy(t *testing.T) {
	var requests atomic.Int32
	proxy := serve(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	names := map[string][]string{"in.test": {"127.0.0.2"}, "out.test": {"127.0.0.3"}, "both.test": {"127.0.0.2", "127.0.0.3"}}
	lookup := func(ctx context.Context, host string) ([]string, error) {
		if addresses := names[host]; addresses != nil {
			return addresses, nil
		}
		return unresolved(ctx, host)
	}
	only := []netip.Prefix{netip.MustParsePrefix("127.0.0.2/32")} // not the proxy's address
	for _, c := range []struct {
		allowed   []netip.Prefix
		url, want string
	}{
		{only, "http://in.test", ""},
		{only, "http://127.0.0.2", ""},
		{only, "http://out.test", "outside the allowed networks"},
		{only, "https://out.test", "outside the allowed networks"},
		{only, "http://both.test", "outside the allowed networks"},
		{only, "http://[::1]", "outside the allowed networks"},
		{only, "http://unknown.test", "--allow-network needs the destination's address"},
		{nil, "http://unknown.test", ""},
		{nil, "http://2130706433", "standard notation"},
		{nil, "http://0x7f.1", "standard notation"},
	} {
		requests.Store(0)
		r := ask(t, newClient(t, Config{Proxy: through(t, proxy.URL), Lookup: lookup, AllowedNetworks: c.allowed}), act(rm.Do), withAction(c.url))
		if sent := c.want == ""; sent != (requests.Load() == 1) || r.Undelivered == sent || !strings.Contains(r.Reason, c.want) {
			t.Errorf("%s: %d requests, %+v", c.url, requests.Load(), r)
		}
	}
}

func TestProxyIsOptionalAndInvalidSettingSendsNothing(t *testing.T) {
	s := serve(t, func(http.ResponseWriter, *http.Request) {})
	for want, choose := range map[string]func(*url.URL) (*url.URL, error){
		"executed":                     func(*url.URL) (*url.URL, error) { return nil, nil },
		"the proxy setting is invalid": func(*url.URL) (*url.URL, error) { return nil, errors.New("http://user:canary@") },
		`"socks5" is not supported`:    through(t, strings.Replace(s.URL, "http", "socks5", 1)),
	} {
		r := ask(t, newClient(t, Config{Proxy: choose}), act(rm.Do), withAction(s.URL))
		if !strings.Contains(told(r), want) || r.Undelivered != (r.Kind == rm.Indefinite) || strings.Contains(r.Reason, "canary") {
			t.Errorf("%+v, want %s", r, want)
		}
	}
}

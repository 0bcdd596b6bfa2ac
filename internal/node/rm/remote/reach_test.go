package remote

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"testing"
	"time"
)

func TestReachTakesTheRouteOfACallWithoutMakingOne(t *testing.T) {
	start := func(newServer func(http.Handler) *httptest.Server, h http.HandlerFunc) *httptest.Server {
		s := newServer(h)
		t.Cleanup(s.Close)
		return s
	}
	service := func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodOptions || r.URL.Path != "/" {
			t.Errorf("the service received %s %s", r.Method, r.URL)
		}
		w.WriteHeader(http.StatusNotFound)
	}
	plain, secure := start(httptest.NewServer, service), start(httptest.NewTLSServer, service)
	trust := &tls.Config{RootCAs: secure.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
	forwarder := start(httptest.NewServer, proxyTo(t, plain, make(chan string, 2)))
	tunnel := start(httptest.NewServer, proxyTo(t, secure, make(chan string, 2)))
	cutOff := start(httptest.NewServer, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Proxy-Status", "proxy; error=connection_refused")
		w.WriteHeader(http.StatusBadGateway)
	})
	for _, c := range []struct {
		name    string
		cfg     Config
		service *httptest.Server
		want    bool
	}{
		{"direct", Config{}, plain, true},
		{"TLS", Config{TLS: trust}, secure, true},
		{"an unknown CA", Config{}, secure, false},
		{"a forbidden network", Config{AllowedNetworks: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}, plain, false},
		{"forwarded", Config{Proxy: through(t, forwarder.URL)}, plain, true},
		{"tunneled", Config{Proxy: through(t, tunnel.URL), TLS: trust}, secure, true},
		{"the proxy cannot forward", Config{Proxy: through(t, cutOff.URL)}, plain, false},
		{"the proxy cannot tunnel", Config{Proxy: through(t, cutOff.URL), TLS: trust}, secure, false},
	} {
		u, err := url.Parse(c.service.URL + "/charge")
		if err != nil {
			t.Fatal(err)
		}
		transport := New(c.cfg)
		if err := transport.Reach(t.Context(), u); (err == nil) != c.want {
			t.Errorf("%s: error = %v", c.name, err)
		}
		if err := transport.Ping(u.String(), time.Minute); (err == nil) != c.want {
			t.Errorf("%s: ping: error = %v", c.name, err)
		}
		transport.Close()
	}
}

func TestPingNeedsMoreThanAConnection(t *testing.T) {
	frozen := httptest.NewUnstartedServer(nil)
	defer frozen.Close()
	transport := New(Config{})
	defer transport.Close()
	if transport.Ping("http://"+frozen.Listener.Addr().String(), 50*time.Millisecond) == nil {
		t.Error("a server that reads no request has passed")
	}
}

package remote

// These tests need loopback addresses other than 127.0.0.1, which only Linux has by default.

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// onePort listens on the same port at 127.0.0.2 and 127.0.0.1, like two hosts behind one name.
func onePort(t *testing.T) (first, second net.Listener, port int) {
	t.Helper()
	for range 100 {
		first, err := net.Listen("tcp", "127.0.0.2:0")
		if err != nil {
			t.Fatal(err)
		}
		port = first.Addr().(*net.TCPAddr).Port
		if second, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			return first, second, port
		}
		_ = first.Close() // the port is in use at the other address
	}
	t.Fatal("no port is free at both addresses")
	return nil, nil, 0
}

// machines serves two handlers on the same port at different addresses.
func machines(t *testing.T, first, second http.Handler) (port int) {
	t.Helper()
	a, b, port := onePort(t)
	served(t, a, first, (*httptest.Server).Start)
	served(t, b, second, (*httptest.Server).Start)
	return port
}

// If one of a service's addresses accepts connections but never responds, only one call times
// out.
func TestSilentFirstAddressTimesOutOnlyOneCall(t *testing.T) {
	gone := make(chan struct{})
	silent := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-gone })
	port := machines(t, silent, http.HandlerFunc(yes))
	t.Cleanup(func() { close(gone) })
	cl := newClient(t, Config{Lookup: resolved("127.0.0.2", "127.0.0.1")})
	e := at(fmt.Sprintf("http://ledger.example:%d", port))
	short := e
	short.PrepareTimeout = 100 * time.Millisecond
	if r := ask(t, cl, call(rm.Prepare), short); r.Kind != rm.Indefinite {
		t.Fatalf("result = %+v, want indefinite", r)
	}
	if r := ask(t, cl, call(rm.Prepare), e); r.Kind != rm.Yes {
		t.Errorf("result = %+v, want yes", r)
	}
}

// With TLS, the handshake exposes a hung host before anything is sent, so the same call can
// fail over to the other address.
func TestHungTLSHandshakeFailsOverToNextAddress(t *testing.T) {
	roots := x509.NewCertPool()
	silent, well, port := onePort(t) // the first accepts no connection
	t.Cleanup(func() { _ = silent.Close() })
	s := served(t, well, http.HandlerFunc(yes), (*httptest.Server).StartTLS)
	roots.AddCert(s.Certificate())
	cl := newClient(t, Config{
		Lookup: resolved("127.0.0.2", "127.0.0.1"), DialTimeout: deadline,
		TLS:         &tls.Config{MinVersion: tls.VersionTLS12},
		Authorities: func() *x509.CertPool { return roots }, // the current roots
	})
	if r := ask(t, cl, call(rm.Prepare), at(fmt.Sprintf("https://example.com:%d", port))); r.Kind != rm.Yes { // the name in the test's certificate
		t.Errorf("result = %+v, want yes", r)
	}
}

// A host dies without closing its connections, and its name moves to another host. If the idle
// connections were kept, each would make one call time out.
func TestIdleConnectionsToADeadHostAreDropped(t *testing.T) {
	const calls = 8
	var dead atomic.Bool
	gone, all, goOn := make(chan struct{}), make(chan struct{}, calls), make(chan struct{})
	port := machines(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if dead.Load() {
			<-gone
			return
		}
		all <- struct{}{}
		<-goOn
		yes(w, r)
	}), http.HandlerFunc(yes))
	t.Cleanup(func() { close(gone) })
	var address atomic.Value
	address.Store("127.0.0.2")
	cl := newClient(t, Config{Lookup: func(context.Context, string) ([]string, error) { return []string{address.Load().(string)}, nil }})
	e := at(fmt.Sprintf("http://ledger.example:%d", port))
	results := make(chan rm.Result, calls)
	for range calls {
		cl.Call(call(rm.Prepare), e, func(r rm.Result) { results <- r })
	}
	for range calls {
		receive(t, all)
	}
	close(goOn)
	for range calls {
		if r := receive(t, results); r.Kind != rm.Yes {
			t.Fatalf("result = %+v, want yes", r)
		}
	}
	dead.Store(true)
	address.Store("127.0.0.1")
	short := e
	short.PrepareTimeout = 100 * time.Millisecond
	if r := ask(t, cl, call(rm.Prepare), short); r.Kind != rm.Indefinite {
		t.Fatalf("result = %+v, want indefinite", r)
	}
	if _, idle := open(cl); idle != 0 {
		t.Errorf("%d idle connections to the dead machine are kept, want 0", idle)
	}
	if r := ask(t, cl, call(rm.Prepare), e); r.Kind != rm.Yes {
		t.Errorf("result = %+v, want yes", r)
	}
}

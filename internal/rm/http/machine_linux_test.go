package rmhttp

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

	"github.com/assent-tx/assent/internal/rm"
)

// onePort are two machines that listen at the same port, as the addresses of one name do: 127.0.0.2
// and 127.0.0.1.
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

// machines are two that answer at one port.
func machines(t *testing.T, first, second http.Handler) (port int) {
	t.Helper()
	a, b, port := onePort(t)
	served(t, a, first, (*httptest.Server).Start)
	served(t, b, second, (*httptest.Server).Start)
	return port
}

// A machine that takes connections and never answers costs a service with another address one
// time limit, not one for each call.
func TestSilentFirstAddress(t *testing.T) {
	gone := make(chan struct{})
	silent := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-gone })
	port := machines(t, silent, http.HandlerFunc(yes))
	t.Cleanup(func() { close(gone) })
	cl := newClient(t, Config{Lookup: resolved("127.0.0.2", "127.0.0.1")})
	e := at(fmt.Sprintf("http://ledger.example:%d", port))
	short := e
	short.PrepareTimeout = 100 * time.Millisecond
	if r := ask(t, cl, call(rm.Prepare), short); r.Kind != rm.Indefinite {
		t.Fatalf("%+v", r)
	}
	if r := ask(t, cl, call(rm.Prepare), e); r.Kind != rm.Yes {
		t.Errorf("%+v", r)
	}
}

// With TLS a machine that takes connections and is silent shows before anything is sent: the same
// call reaches the other address.
func TestSilentFirstAddressWithTLS(t *testing.T) {
	roots := x509.NewCertPool()
	silent, well, port := onePort(t) // the first accepts no connection
	t.Cleanup(func() { _ = silent.Close() })
	s := served(t, well, http.HandlerFunc(yes), (*httptest.Server).StartTLS)
	roots.AddCert(s.Certificate())
	cl := newClient(t, Config{
		Lookup: resolved("127.0.0.2", "127.0.0.1"), DialTimeout: deadline,
		TLS:         &tls.Config{MinVersion: tls.VersionTLS12},
		Authorities: func() *x509.CertPool { return roots }, // of the moment
	})
	if r := ask(t, cl, call(rm.Prepare), at(fmt.Sprintf("https://example.com:%d", port))); r.Kind != rm.Yes { // the name in the test's certificate
		t.Errorf("%+v", r)
	}
}

// A machine dies without a word, and its name goes to another one. Each idle connection to the dead
// one would cost a call its time limit.
func TestIdleConnectionsToADeadMachine(t *testing.T) {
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
			t.Fatalf("%+v", r)
		}
	}
	dead.Store(true)
	address.Store("127.0.0.1")
	short := e
	short.PrepareTimeout = 100 * time.Millisecond
	if r := ask(t, cl, call(rm.Prepare), short); r.Kind != rm.Indefinite {
		t.Fatalf("%+v", r)
	}
	if _, idle := open(cl); idle != 0 {
		t.Errorf("%d idle connections to the dead machine are kept", idle)
	}
	if r := ask(t, cl, call(rm.Prepare), e); r.Kind != rm.Yes {
		t.Errorf("%+v", r)
	}
}

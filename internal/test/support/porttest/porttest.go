// Package porttest provides loopback addresses for servers that a test stops while their clients keep running.
//
// The kernel may reassign the port of a server that listened on port 0 to any other test on the machine. That
// test then receives requests that it does not expect, and the client gets responses instead of a refused
// connection. No other test gets the addresses of this package, as long as the test's process runs.
package porttest

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// Address returns a reserved address on which nothing listens.
func Address(t testing.TB) string {
	t.Helper()
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// Listen listens on a reserved address. The caller closes the listener.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", Address(t))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// NewServer is like [httptest.NewServer], on a reserved address.
func NewServer(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	s := NewUnstartedServer(t, h)
	s.Start()
	return s
}

// NewUnstartedServer is like [httptest.NewUnstartedServer], on a reserved address.
func NewUnstartedServer(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	return &httptest.Server{Listener: Listen(t), Config: &http.Server{Handler: h}}
}

package discovery_test

// These tests need loopback addresses other than 127.0.0.1, which only Linux has by default.

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// full returns an address at which connection attempts hang.
func full(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	name, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(name.(*syscall.SockaddrInet4).Port))
	for { // until the queue is full
		c, err := net.DialTimeout("tcp", address, 100*time.Millisecond)
		if err != nil {
			return address
		}
		t.Cleanup(func() { _ = c.Close() })
	}
}

// An unreachable host costs only one dial timeout.
func TestDeadHostCostsOneDialTimeout(t *testing.T) {
	// The kernel drops connection attempts when a listener's backlog is full.
	dead := full(t)
	a := node(t, "a")
	n := nodes(t, discovery.Config{Endpoints: []string{"http://" + dead, a.URL}})
	// All requests share one deadline, which allows only nine dial timeouts.
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for i := range 20 {
		answer, err := n.Do(ctx, &discovery.Request{Method: http.MethodPost, Path: "/v1/x", Body: []byte(`{}`)})
		if err != nil || string(answer.Body) != "a" {
			t.Fatalf("request %d: got %+v, %v; want a response from a", i, answer, err)
		}
	}
}

// Each address of a host name counts as a node, and requests keep the name in their Host
// header. The name is resolved again when the known addresses fail.
func TestEachAddressOfAHostNameIsANode(t *testing.T) {
	a, b := node(t, "a"), node(t, "b")
	// Both nodes listen on the same port, at different loopback addresses.
	_, port, _ := net.SplitHostPort(a.Listener.Addr().String())
	second := listen(t, "127.0.0.2:"+port, b)
	third := listen(t, "127.0.0.3:"+port, node(t, "c"))
	var mu sync.Mutex
	addresses := []string{"127.0.0.1", "127.0.0.2"}
	var err error
	asked := 0
	n := nodes(t, discovery.Config{Endpoints: []string{"http://coordinator.test:" + port}, Resolve: func(_ context.Context, host string) ([]string, error) {
		mu.Lock()
		defer mu.Unlock()
		if asked++; host != "coordinator.test" {
			t.Errorf("unexpected lookup of %q", host)
		}
		return slices.Clone(addresses), err
	}})
	if got := ask(t, n, ""); got != "a" || asked != 1 {
		t.Errorf("response from %q after %d lookups, want a after 1", got, asked)
	}
	a.kill()
	if got := ask(t, n, ""); got != "b" {
		t.Errorf("response from %q, want b", got)
	}
	b.set(func() {
		if b.hosts[0] != "coordinator.test:"+port {
			t.Errorf("Host header = %q, want the configured name", b.hosts[0])
		}
	})
	// The resolver fails, and later returns only a new address.
	mu.Lock()
	err = errors.New("no resolver")
	mu.Unlock()
	second()
	if got := ask(t, n, ""); got != "" {
		t.Errorf("response from %q, want an error", got)
	}
	mu.Lock()
	addresses, err = []string{"127.0.0.3"}, nil
	mu.Unlock()
	testkit.Await(t, "the new address", func() bool { return ask(t, n, "") == "c" })
	third()

	fails := nodes(t, discovery.Config{Endpoints: []string{"http://coordinator.test"}, Resolve: func(context.Context, string) ([]string, error) { return nil, nil }})
	if _, err := fails.Do(t.Context(), &discovery.Request{Method: "GET", Path: "/"}); err == nil || !strings.Contains(err.Error(), "coordinator.test") {
		t.Error(err)
	}
}

// An endpoint that later turns out to belong to another cluster is never used. The mismatch is
// reported once no other endpoint is left.
func TestEndpointOfOtherClusterIsExcluded(t *testing.T) {
	kinds(t, func(t *testing.T, signs bool) {
		a, b := node(t, "a"), node(t, "b")
		a.signs, b.signs = signs, signs
		a.view, b.view = alone("1f", a), alone("2e", b)
		_, port, _ := net.SplitHostPort(a.Listener.Addr().String())
		later := "127.0.0.2:" + port
		n := nodes(t, discovery.Config{Endpoints: []string{a.URL, "http://" + later}})
		if got := ask(t, n, ""); got != "a" {
			t.Fatalf("response from %q, want a", got)
		}
		listen(t, later, b)
		a.kill()
		testkit.Await(t, "the mismatch is reported", func() bool {
			got, err := do(t, n, discovery.Request{})
			if err == nil {
				t.Fatalf("response from %q, want an error", got)
			}
			return strings.Contains(err.Error(), later) && strings.Contains(err.Error(), "2e") && strings.Contains(err.Error(), "1f")
		})
		if b.asked("/v1/x") != 0 {
			t.Error("the other cluster received a request")
		}
	})
}

func TestDialUsesFirstReachableAddress(t *testing.T) {
	a := node(t, "a")
	_, port, _ := net.SplitHostPort(a.Listener.Addr().String())
	n := discovery.NewNames(t.Context(), func(context.Context, string) ([]string, error) {
		return []string{"127.0.0.9", "127.0.0.1", "127.0.0.8"}, nil // the others refuse connections
	})
	c, err := n.Dial(t.Context(), &net.Dialer{}, "tcp", "n1.test:"+port)
	if err != nil {
		t.Fatal(err)
	}
	if got := c.RemoteAddr().String(); got != "127.0.0.1:"+port {
		t.Error(got)
	}
	_ = c.Close()
	a.kill()
	if c, err := n.Dial(t.Context(), &net.Dialer{}, "tcp", "n1.test:"+port); err == nil {
		t.Error(c.RemoteAddr())
	}
}

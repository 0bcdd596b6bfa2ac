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
)

// full is an address where connections are neither taken nor refused.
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

// TestDeadHost: a connection that is never made costs the time-out of dialling, once.
func TestDeadHost(t *testing.T) {
	// A listener whose queue is full takes no connection: the kernel drops what knocks.
	dead := full(t)
	a := node(t, "a")
	n := nodes(t, discovery.Config{Endpoints: []string{"http://" + dead, a.URL}})
	// All in the time of ask, in which it could be paid for nine times.
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for i := range 20 {
		answer, err := n.Do(ctx, &discovery.Request{Method: http.MethodPost, Path: "/v1/x", Body: []byte(`{}`)})
		if err != nil || string(answer.Body) != "a" {
			t.Fatalf("%d: %+v, %v", i, answer, err)
		}
	}
}

// TestNames: each address of a name is a node, the name stays what they are called, and new
// addresses are found when the old ones fail.
func TestNames(t *testing.T) {
	a, b := node(t, "a"), node(t, "b")
	// Both on one port, at two addresses of loopback.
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
			t.Errorf("%q is resolved", host)
		}
		return slices.Clone(addresses), err
	}})
	if got := ask(t, n, ""); got != "a" || asked != 1 {
		t.Errorf("%q answered, %d look-ups", got, asked)
	}
	a.kill()
	if got := ask(t, n, ""); got != "b" {
		t.Errorf("%q answered", got)
	}
	b.set(func() {
		if b.hosts[0] != "coordinator.test:"+port {
			t.Errorf("it was called %q", b.hosts[0])
		}
	})
	// The resolver fails, then knows another address alone.
	mu.Lock()
	err = errors.New("no resolver")
	mu.Unlock()
	second()
	if got := ask(t, n, ""); got != "" {
		t.Errorf("%q answered", got)
	}
	mu.Lock()
	addresses, err = []string{"127.0.0.3"}, nil
	mu.Unlock()
	await(t, "the new address", func() bool { return ask(t, n, "") == "c" })
	third()

	fails := nodes(t, discovery.Config{Endpoints: []string{"http://coordinator.test"}, Resolve: func(context.Context, string) ([]string, error) { return nil, nil }})
	if _, err := fails.Do(t.Context(), &discovery.Request{Method: "GET", Path: "/"}); err == nil || !strings.Contains(err.Error(), "coordinator.test") {
		t.Error(err)
	}
}

// TestLeftOut: an endpoint of another cluster that is heard of later is not used, and told of
// when there is no other.
func TestLeftOut(t *testing.T) {
	kinds(t, func(t *testing.T, signs bool) {
		a, b := node(t, "a"), node(t, "b")
		a.signs, b.signs = signs, signs
		a.view, b.view = alone("1f", a), alone("2e", b)
		_, port, _ := net.SplitHostPort(a.Listener.Addr().String())
		later := "127.0.0.2:" + port
		n := nodes(t, discovery.Config{Endpoints: []string{a.URL, "http://" + later}})
		if got := ask(t, n, ""); got != "a" {
			t.Fatalf("%q answered", got)
		}
		listen(t, later, b)
		a.kill()
		await(t, "it is told", func() bool {
			got, err := do(t, n, discovery.Request{})
			if err == nil {
				t.Fatalf("%q answered", got)
			}
			return strings.Contains(err.Error(), later) && strings.Contains(err.Error(), "2e") && strings.Contains(err.Error(), "1f")
		})
		if b.asked("/v1/x") != 0 {
			t.Error("it was sent a request")
		}
	})
}

// TestDialNames: of several addresses of a name the first that takes a connection counts.
func TestDialNames(t *testing.T) {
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

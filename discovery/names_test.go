package discovery_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// resolver blocks each lookup until the test supplies its result.
type resolver struct {
	mu     sync.Mutex
	asked  int
	answer chan []string // one value per lookup; lookups fail once it is closed
}

func (r *resolver) lookup(ctx context.Context, _ string) ([]string, error) {
	r.mu.Lock()
	r.asked++
	answer := r.answer
	r.mu.Unlock()
	select {
	case a, ok := <-answer:
		if !ok {
			return nil, errors.New("no name server answers")
		}
		return a, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// A lookup is shared by all callers and outlives the one that started it. Its result stays in
// use while the next lookup is pending, or if that fails.
func TestSlowLookupIsSharedAndCached(t *testing.T) {
	r := &resolver{answer: make(chan []string)}
	n := discovery.NewNames(t.Context(), r.lookup)
	find := func(ctx context.Context) string {
		got, err := n.Addresses(ctx, "n1.test")
		if err != nil {
			return ""
		}
		return strings.Join(got, " ")
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for range 3 {
		if got := find(gone); got != "" {
			t.Fatal(got)
		}
	}
	r.answer <- []string{"127.0.0.21"} // completes the lookup that those callers started
	if got := find(t.Context()); got != "127.0.0.21" {
		t.Errorf("address = %q, want 127.0.0.21", got)
	}
	if r.mu.Lock(); r.asked > 2 {
		t.Errorf("%d look-ups", r.asked)
	}
	r.mu.Unlock()
	go func() { r.answer <- []string{"127.0.0.22"} }() // completes the next lookup, which may not have started yet
	testkit.Await(t, "the new address", func() bool { return find(t.Context()) == "127.0.0.22" })
	close(r.answer)
	testkit.Await(t, "a look-up that fails", func() bool {
		_, err := n.Addresses(t.Context(), "n2.test")
		return err != nil
	})
	if got := find(t.Context()); got != "127.0.0.22" {
		t.Errorf("address = %q, want 127.0.0.22", got)
	}
}

// Cached addresses are dropped once DNS reports that the host no longer exists.
func TestDeletedNameLosesItsAddresses(t *testing.T) {
	known := true
	n := discovery.NewNames(t.Context(), func(context.Context, string) ([]string, error) {
		if known {
			return []string{"127.0.0.1"}, nil
		}
		return nil, &net.DNSError{Err: "no such host", IsNotFound: true}
	})
	if got, err := n.Addresses(t.Context(), "n1.test"); err != nil || !slices.Equal(got, []string{"127.0.0.1"}) {
		t.Error(got, err)
	}
	known = false
	if got, err := n.Addresses(t.Context(), "n1.test"); err == nil {
		t.Error(got)
	}
}

// Even a short dial timeout is shared among all addresses of a name. IPv6 and IPv4 alternate,
// and addresses that timed out are tried last from then on.
func TestUnresponsiveAddressesAreDialedLast(t *testing.T) {
	addresses := []string{"2001:db8::1", "2001:db8::2", "192.0.2.1", "192.0.2.2"}
	n := discovery.NewNames(t.Context(), func(context.Context, string) ([]string, error) { return addresses, nil })
	try := func(well string, limit time.Duration) (string, error) { // returns the addresses dialed; only well accepts connections
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		var mu sync.Mutex
		var dialled []string
		c, err := n.Connect(ctx, "tcp", "n1.test:80", func(ctx context.Context, to string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(to)
			mu.Lock()
			dialled = append(dialled, host)
			mu.Unlock()
			if host != well {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			c, other := net.Pipe()
			_ = other.Close()
			return c, nil
		})
		if err == nil {
			_ = c.Close()
		}
		mu.Lock()
		defer mu.Unlock()
		return strings.Join(dialled, " "), err
	}
	if got, err := try("192.0.2.2", time.Minute); err != nil || got != "2001:db8::1 192.0.2.1 2001:db8::2 192.0.2.2" {
		t.Errorf("dialed %s, %v; want all four addresses, alternating IPv6 and IPv4", got, err)
	}
	if got, err := try("192.0.2.2", time.Minute); err != nil || got != "192.0.2.2" {
		t.Errorf("the next time: %s, %v", got, err)
	}
	n.Avoid("n1.test", "192.0.2.2")
	if got, err := try("2001:db8::2", time.Minute); err != nil || !strings.HasSuffix(got, "2001:db8::2") {
		t.Errorf("when it is silent: %s, %v", got, err)
	}
	if got, err := try("", 600*time.Millisecond); err == nil || !strings.Contains(err.Error(), "n1.test") || len(strings.Fields(got)) < 3 {
		t.Errorf("with a short limit: %s, %v", got, err)
	}
}

// If the first name server is down, a resolver waits 5 s before it queries the next. Lookups
// must allow for that, without delaying requests to known nodes.
func TestLookupOutlastsDeadNameServer(t *testing.T) {
	a := node(t, "a")
	_, port, _ := net.SplitHostPort(a.Listener.Addr().String())
	r := &resolver{answer: make(chan []string)}
	resolve := func(ctx context.Context, host string) ([]string, error) {
		if end, ok := ctx.Deadline(); ok && time.Until(end) < 10*time.Second {
			t.Errorf("lookup timeout = %v, want at least 10s", time.Until(end))
		}
		return r.lookup(ctx, host)
	}
	n := nodes(t, discovery.Config{Endpoints: []string{"http://n1.test:" + port}, Resolve: resolve})
	answered := make(chan string)
	go func() { answered <- ask(t, n, "") }()
	r.answer <- []string{"127.0.0.1"}
	if got := <-answered; got != "a" {
		t.Errorf("response from %q, want a", got)
	}
	both := nodes(t, discovery.Config{Endpoints: []string{"http://n2.test", a.URL}, Resolve: resolve})
	if got := ask(t, both, ""); got != "a" {
		t.Errorf("during a pending lookup: response from %q, want a", got)
	}
}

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
)

// resolver answers when it is told to.
type resolver struct {
	mu     sync.Mutex
	asked  int
	answer chan []string // taken by one look-up each; closed: it fails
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

// TestSlowNames: a look-up goes on when who began it has given up, is made once for all who ask,
// and what it found counts while the next one takes its time, or fails.
func TestSlowNames(t *testing.T) {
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
	r.answer <- []string{"127.0.0.21"} // to the look-up that those have begun
	if got := find(t.Context()); got != "127.0.0.21" {
		t.Errorf("%q", got)
	}
	if r.mu.Lock(); r.asked > 2 {
		t.Errorf("%d look-ups", r.asked)
	}
	r.mu.Unlock()
	go func() { r.answer <- []string{"127.0.0.22"} }() // to the next one, which may have to be begun
	await(t, "the new address", func() bool { return find(t.Context()) == "127.0.0.22" })
	close(r.answer)
	await(t, "a look-up that fails", func() bool {
		_, err := n.Addresses(t.Context(), "n2.test")
		return err != nil
	})
	if got := find(t.Context()); got != "127.0.0.22" {
		t.Errorf("%q", got)
	}
}

// TestNameIsGone: a host that the name servers do not know any more is nowhere.
func TestNameIsGone(t *testing.T) {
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

// TestSilentAddresses: there is time for every address of a name, however short the limit is, both kinds
// of address come in turns, and those that were silent come last from then on.
func TestSilentAddresses(t *testing.T) {
	addresses := []string{"2001:db8::1", "2001:db8::2", "192.0.2.1", "192.0.2.2"}
	n := discovery.NewNames(t.Context(), func(context.Context, string) ([]string, error) { return addresses, nil })
	try := func(well string, limit time.Duration) (string, error) { // who was dialled, if only well takes connections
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
		t.Errorf("%s, %v", got, err)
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

// TestRoomForNameServers: where the first name server is down, a resolver waits 5 s before it asks the
// next one. The configured nodes are found all the same, and who is known is not kept waiting.
func TestRoomForNameServers(t *testing.T) {
	a := node(t, "a")
	_, port, _ := net.SplitHostPort(a.Listener.Addr().String())
	r := &resolver{answer: make(chan []string)}
	resolve := func(ctx context.Context, host string) ([]string, error) {
		if end, ok := ctx.Deadline(); ok && time.Until(end) < 10*time.Second {
			t.Errorf("a look-up gets %v", time.Until(end))
		}
		return r.lookup(ctx, host)
	}
	n := nodes(t, discovery.Config{Endpoints: []string{"http://n1.test:" + port}, Resolve: resolve})
	answered := make(chan string)
	go func() { answered <- ask(t, n, "") }()
	r.answer <- []string{"127.0.0.1"}
	if got := <-answered; got != "a" {
		t.Errorf("%q answered", got)
	}
	both := nodes(t, discovery.Config{Endpoints: []string{"http://n2.test", a.URL}, Resolve: resolve})
	if got := ask(t, both, ""); got != "a" {
		t.Errorf("%q answered while a name was not resolved", got)
	}
}

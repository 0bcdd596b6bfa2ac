package discovery_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// alone returns the view of a single-node cluster.
func alone(id string, n *fakeNode) map[string]any {
	return cluster(id, 1, []member{{n.name, n.URL, "up"}}, n.name)
}

// kinds runs test against coordinators that name their cluster in every response, and against
// those that name it only on request.
func kinds(t *testing.T, test func(t *testing.T, signs bool)) {
	for name, signs := range map[string]bool{"signing": true, "older": false} {
		t.Run(name, func(t *testing.T) { test(t, signs) })
	}
}

func do(t *testing.T, n *discovery.Nodes, r discovery.Request) (string, error) {
	t.Helper()
	r.Method, r.Path, r.Body = http.MethodPost, "/v1/x", []byte(`{}`)
	answer, err := n.Do(t.Context(), &r)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(answer.Status, " ", string(answer.Body)), nil
}

// newID returns a transaction id with the current timestamp.
func newID() string {
	ms := fmt.Sprintf("%012x", time.Now().UnixMilli())
	return ms[:8] + "-" + ms[8:] + "-7000-8000-000000000001"
}

// An advertised address may lead to another cluster, which must not receive any request.
func TestAdvertisedAddressOfOtherClusterGetsNoRequest(t *testing.T) {
	kinds(t, func(t *testing.T, signs bool) {
		far, near := node(t, "far"), node(t, "near")
		far.signs, near.signs = signs, signs
		far.view = cluster("1f", 5, []member{{"far", near.URL, "up"}}, "far")
		near.view = alone("2e", near)
		n := nodes(t, discovery.Config{Endpoints: []string{far.URL}})
		for i := range 20 {
			if got := ask(t, n, id(i)); got != "far" {
				t.Fatalf("response from %q, want far", got)
			}
		}
		if n.Cluster() != "1f" || near.asked("/v1/x") != 0 {
			t.Errorf("cluster %s; the other one got %d requests", n.Cluster(), near.asked("/v1/x"))
		}
	})
}

// Another cluster takes over the address of a known node.
func TestAddressReusedByOtherClusterGetsNoRequest(t *testing.T) {
	kinds(t, func(t *testing.T, signs bool) {
		a, b := node(t, "a"), node(t, "b")
		a.signs, b.signs = signs, signs
		a.view = cluster("1f", 5, []member{{"a", a.URL, "up"}, {"b", b.URL, "up"}}, "b")
		b.view = a.view
		n := nodes(t, discovery.Config{Endpoints: []string{a.URL}})
		if got := ask(t, n, id(0)); got != "b" {
			t.Fatalf("response from %q, want b", got)
		}
		b.set(func() { b.view = alone("2e", b) })
		if !signs { // the client can detect the change only after an outage
			b.set(func() { b.refuse = `{"message":"m"}` })
			if got := ask(t, n, id(0)); got != "a" {
				t.Errorf("response from %q, want a", got)
			}
			b.set(func() { b.refuse = "" })
		}
		asked := b.asked("/v1/x")
		for range 20 {
			if got := ask(t, n, id(0)); got != "a" {
				t.Errorf("response from %q, want a", got)
			}
		}
		if got := b.asked("/v1/x"); got > asked+1 || !signs && got > asked {
			t.Errorf("the other cluster got %d requests", got-asked)
		}
	})
}

// If the endpoints belong to two clusters, the error says so and neither receives the request.
func TestEndpointsOfTwoClustersAreRejected(t *testing.T) {
	kinds(t, func(t *testing.T, signs bool) {
		a, b := node(t, "a"), node(t, "b")
		a.signs, b.signs = signs, signs
		a.view, b.view = alone("1f", a), alone("2e", b)
		path := filepath.Join(t.TempDir(), "endpoints")
		write := func(urls ...string) {
			t.Helper()
			if err := os.WriteFile(path, []byte(strings.Join(urls, "\n")), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write(a.URL, b.URL)
		n := nodes(t, discovery.Config{File: path})
		for range 3 {
			_, err := do(t, n, discovery.Request{})
			if !errors.Is(err, discovery.ErrMixed) {
				t.Fatal(err)
			}
			for _, what := range []string{a.URL, b.URL, "1f", "2e"} {
				if !strings.Contains(err.Error(), what) {
					t.Errorf("%q does not mention %s", err, what)
				}
			}
		}
		if a.asked("/v1/x")+b.asked("/v1/x") != 0 {
			t.Error("one of them was sent a request")
		}
		write(b.URL)
		testkit.Await(t, "requests succeed again", func() bool { return ask(t, n, "") == "b" })
	})
}

// A new cluster replaces the old one at the same endpoint. It receives new transactions, but
// none that may have begun in the old cluster.
func TestReplacementClusterGetsOnlyNewTransactions(t *testing.T) {
	kinds(t, func(t *testing.T, signs bool) {
		a := node(t, "a")
		a.signs, a.view = signs, alone("1f", a)
		n := nodes(t, discovery.Config{Endpoints: []string{a.URL}})
		open := newID()
		if got := ask(t, n, open); got != "a" {
			t.Fatalf("response from %q, want a", got)
		}
		a.set(func() { a.view = alone("2e", a) })
		if !signs {
			a.set(func() { a.refuse = `{"message":"m"}` }) // an outage lets the client detect the change
			_ = ask(t, n, open)
			a.set(func() { a.refuse = "" })
		}
		asked := a.asked("/v1/x")
		for range 3 {
			if got, err := do(t, n, discovery.Request{Key: open}); !errors.Is(err, discovery.ErrOtherCluster) {
				t.Errorf("response = %q, error = %v", got, err)
			}
		}
		if got := a.asked("/v1/x") - asked; got > 1 || !signs && got > 0 { // one may have been rejected
			t.Errorf("%d requests of the open transaction", got)
		}
		if got := ask(t, n, ""); got != "a" {
			t.Errorf("response from %q, want a", got)
		}
		testkit.Await(t, "new transactions succeed", func() bool { return ask(t, n, newID()) == "a" }) // requires an id from a later millisecond
		if n.Cluster() != "2e" {
			t.Error(n.Cluster())
		}
	})
}

// A request pinned to one cluster is not sent to another, or to an unidentified node.
func TestPinnedRequestGoesOnlyToItsCluster(t *testing.T) {
	kinds(t, func(t *testing.T, signs bool) {
		a, mute := node(t, "a"), node(t, "mute")
		a.signs, a.view = signs, alone("1f", a)
		n := nodes(t, discovery.Config{Endpoints: []string{a.URL}})
		if got, err := do(t, n, discovery.Request{Cluster: "2e"}); !errors.Is(err, discovery.ErrOtherCluster) || a.asked("/v1/x") != 0 {
			t.Errorf("response = %q, error = %v", got, err)
		}
		if got, err := do(t, n, discovery.Request{Cluster: "1f"}); got != "200 a" {
			t.Errorf("response = %q, error = %v", got, err)
		}
		n = nodes(t, discovery.Config{Endpoints: []string{mute.URL}})
		if got, err := do(t, n, discovery.Request{Cluster: "1f"}); err == nil || mute.asked("/v1/x") != 0 {
			t.Errorf("response = %q, error = %v", got, err)
		}
	})
}

// A request is in flight when its cluster is replaced. The old cluster may have accepted it,
// so it must not be sent to the new one.
func TestInFlightRequestIsNotSentToReplacementCluster(t *testing.T) {
	a := node(t, "a")
	a.signs, a.view = true, alone("1f", a)
	n := nodes(t, discovery.Config{Endpoints: []string{a.URL}})
	if got := ask(t, n, ""); got != "a" {
		t.Fatalf("response from %q, want a", got)
	}
	last := newID()
	testkit.Await(t, "another millisecond", func() bool { return newID() != last })
	a.set(func() { a.slow = make(chan struct{}) })
	out, asked := newID(), a.asked("/v1/x")
	ended := make(chan error, 1)
	go func() {
		_, err := do(t, n, discovery.Request{Key: out})
		ended <- err
	}()
	testkit.Await(t, "the request is in flight", func() bool { return a.asked("/v1/x") > asked })
	a.set(func() { a.slow, a.view = nil, alone("2e", a) })
	if got := ask(t, n, ""); got != "a" || n.Cluster() != "2e" {
		t.Fatalf("response from %q in cluster %s, want a in 2e", got, n.Cluster())
	}
	a.CloseClientConnections()
	if err := <-ended; err == nil {
		t.Error("the in-flight request succeeded, want an error")
	}
	if got, err := do(t, n, discovery.Request{Key: out}); !errors.Is(err, discovery.ErrOtherCluster) {
		t.Errorf("response = %q, error = %v", got, err)
	}
}

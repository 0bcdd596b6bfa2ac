package remote

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

//tiers:slowrace
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const deadline = 20 * time.Second // upper bound for waits; a passing test never reaches it

// client combines this transport with a queue, as the coordinator does.
type client struct {
	*queue.Queue
	pool *pool
}

// newClient returns a client that is closed, ending all its calls, before the test's servers
// are.
func newClient(t testing.TB, cfg Config) *client {
	t.Helper()
	transport := New(cfg)
	cl := &client{queue.New(queue.Config{}, transport), transport.pool}
	t.Cleanup(cl.Close)
	return cl
}

func serve(t testing.TB, h http.HandlerFunc) *httptest.Server {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s
}

// at returns an endpoint under url with generous timeouts.
func at(url string) rm.Endpoint {
	return rm.Endpoint{
		PrepareURL: url + "/prepare", CommitURL: url + "/commit", RollbackURL: url + "/rollback", StatusURL: url + "/status", ExecuteURL: url + "/execute",
		ReadOnly: true, OnePhase: true, MaxInFlight: 16, PrepareTimeout: deadline, FinishTimeout: deadline,
	}
}

func call(phase rm.Phase) *rm.Call {
	c := &rm.Call{
		Phase: phase, Cluster: "00112233445566778899aabbccddeeff", Txn: txnid.New(1764000000000, [10]byte{1, 2, 3}), Branch: 2,
		Shard: 5, Shards: 1, // as in a grown cluster, whose requests must say "shard 0 of 1"
		Request: dispatch.Request{Service: "ledger", Attempt: 3, Term: 4, Token: "0001"},
	}
	if phase.DoesWork() {
		c.Operations = [][]byte{[]byte(`{"amount":5}`), []byte(`"x"`)}
	}
	return c
}

// ask makes one call and waits for its result.
func ask(t testing.TB, cl *client, c *rm.Call, e rm.Endpoint) rm.Result {
	t.Helper()
	got := make(chan rm.Result, 1)
	cl.Call(c, e, func(r rm.Result) { got <- r })
	return checkCause(t, receive(t, got))
}

// checkCause checks that the text of a failure shows its cause, because older nodes and the history have only the text.
func checkCause(t testing.TB, r rm.Result) rm.Result {
	t.Helper()
	want := r.Cause
	if slices.Contains([]failure.Cause{failure.Other, failure.Silent, failure.Unsent, failure.NotFound}, want) {
		want = "" // no reader of a text needs these
	}
	if got := wire.ParseCause(r.Reason); r.Kind == rm.Indefinite && got != want {
		t.Errorf("the cause is %q, but its text shows %q: %s", r.Cause, got, r.Reason)
	}
	return r
}

func receive[T any](t testing.TB, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(deadline):
		t.Fatal("timed out waiting for a value")
		panic("unreachable")
	}
}

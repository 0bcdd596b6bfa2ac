package queue

import (
	"context"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// limit bounds waits for expected events. A passing test never reaches it.
const limit = 20 * time.Second

// answers is a transport that gets its responses from a function. The function's context ends
// at the attempt's deadline or when the queue closes.
type answers struct {
	ctx    context.Context //nolint:containedctx // ends at Close
	cancel context.CancelFunc
	answer func(ctx context.Context, c *rm.Call, e *rm.Endpoint) rm.Result
}

func answering(answer func(ctx context.Context, c *rm.Call, e *rm.Endpoint) rm.Result) *answers {
	ctx, cancel := context.WithCancel(context.Background())
	return &answers{ctx, cancel, answer}
}

func (t *answers) Send(a *Attempt, c *rm.Call, e *rm.Endpoint) (rm.Result, bool) {
	ctx, cancel := a.Context(t.ctx)
	defer cancel()
	r := t.answer(ctx, c, e)
	if ctx.Err() != nil {
		r = rm.Result{Reason: a.AbandonReason()}
	}
	return r, true
}

func (t *answers) Close() { t.cancel() }

// well returns the successful response to a call.
func well(c *rm.Call) rm.Result {
	switch c.Phase {
	case rm.Prepare:
		return rm.Result{Kind: rm.Yes}
	case rm.Execute, rm.Do:
		return rm.Result{Kind: rm.Executed}
	case rm.Status:
		return rm.Result{Kind: rm.Known, Outcome: rm.OutcomePrepared}
	default:
		return rm.Result{Kind: rm.Done}
	}
}

func willing() *answers {
	return answering(func(_ context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result { return well(c) })
}

func newQueue(t testing.TB, cfg Config, transports ...Transport) *Queue {
	t.Helper()
	q := New(cfg, transports...)
	t.Cleanup(q.Close)
	return q
}

// at is an endpoint with generous timeouts below url.
func at(url string) rm.Endpoint {
	return rm.Endpoint{
		PrepareURL: url + "/prepare", CommitURL: url + "/commit", RollbackURL: url + "/rollback", StatusURL: url + "/status", ExecuteURL: url + "/execute",
		MaxInFlight: 16, PrepareTimeout: limit, FinishTimeout: limit,
	}
}

func call(phase rm.Phase) *rm.Call { return ofBranch(2, phase) }

func ofBranch(branch uint32, phase rm.Phase) *rm.Call {
	return &rm.Call{
		Phase: phase, Txn: txnid.New(1764000000000, [10]byte{1, 2, 3}), Branch: branch, Request: dispatch.Request{Service: "ledger"},
	}
}

// ask makes one call and waits for its result.
func ask(t testing.TB, q *Queue, c *rm.Call, e rm.Endpoint) rm.Result {
	t.Helper()
	got := make(chan rm.Result, 1)
	q.Call(c, e, func(r rm.Result) { got <- r })
	return receive(t, got)
}

func receive[T any](t testing.TB, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(limit):
		t.Fatal("timed out waiting to receive")
		panic("unreachable")
	}
}

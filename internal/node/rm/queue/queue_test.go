package queue

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// gate is a transport that blocks all calls until it is opened.
type gate struct {
	*answers
	open    chan struct{}
	opened  sync.Once
	arrived chan rm.Phase
	inside  atomic.Int32
	most    atomic.Int32
	working atomic.Int32 // prepares and executes
	mostOf  atomic.Int32
}

func (g *gate) release() { g.opened.Do(func() { close(g.open) }) }

func raise(most *atomic.Int32, n int32) {
	for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
	}
}

func newGate() *gate {
	g := &gate{open: make(chan struct{}), arrived: make(chan rm.Phase, 10_000)}
	g.answers = answering(func(ctx context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
		raise(&g.most, g.inside.Add(1))
		defer g.inside.Add(-1)
		if c.Phase.DoesWork() {
			raise(&g.mostOf, g.working.Add(1))
			defer g.working.Add(-1)
		}
		g.arrived <- c.Phase
		select {
		case <-g.open:
		case <-ctx.Done():
		}
		return well(c)
	})
	return g
}

// A hanging service with a full queue does not delay other services.
func TestHangingServiceDoesNotDelayOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGate()
		hanging := at("hanging")
		hanging.MaxInFlight = 8
		q := newQueue(t, Config{MaxWaitingPrepares: 100}, only("hanging", g), willing())
		hung := make(chan rm.Result, 1000)
		before := runtime.NumGoroutine()
		for range 106 {
			q.Call(call(rm.Prepare), hanging, func(r rm.Result) { hung <- r })
		}
		synctest.Wait()
		if n := len(g.arrived); n != 6 { // a quarter of the slots is kept for finishing
			t.Errorf("%d prepares in flight, want 6", n)
		}
		if n := runtime.NumGoroutine() - before; n > 6 {
			t.Errorf("%d goroutines for 6 calls in flight and 100 waiting", n)
		}
		for i := range 50 {
			c := call(rm.Prepare)
			c.Service = fmt.Sprintf("fast-%d", i%5)
			if r := ask(t, q, c, at("fast")); r.Kind != rm.Yes {
				t.Fatalf("result = %+v, want Yes", r)
			}
		}
		if len(hung) != 0 {
			t.Errorf("the hanging service responded: %+v", <-hung)
		}
	})
}

func TestInFlightLimitReservesSlotsForCommits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), at("x")
		e.MaxInFlight = 8
		q := newQueue(t, Config{}, g)
		results := make(chan rm.Result, 1000)
		tell := func(r rm.Result) { results <- r }
		for range 100 {
			q.Call(call(rm.Prepare), e, tell)
		}
		for range 6 {
			receive(t, g.arrived)
		}
		for range 100 {
			q.Call(ofBranch(3, rm.Commit), e, tell)
		}
		for range 2 { // the reserve
			if p := receive(t, g.arrived); p != rm.Commit {
				t.Errorf("a %s took a reserved slot", p)
			}
		}
		if n := q.InFlight("ledger", 0); n != 8 {
			t.Errorf("InFlight = %d, want 8", n)
		}
		g.release()
		for range 200 {
			if r := receive(t, results); r.Kind != rm.Yes && r.Kind != rm.Done {
				t.Fatalf("result = %+v, want Yes or Done", r)
			}
		}
		if g.most.Load() != 8 || g.mostOf.Load() != 6 {
			t.Errorf("at most %d calls, %d prepares in flight; want 8 and 6", g.most.Load(), g.mostOf.Load())
		}
		checkForgotten(t, q)
	})
}

// Waiting commits go before waiting prepares, whatever the order they came in.
func TestQueuedCommitsPrecedeQueuedPrepares(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), at("x")
		e.MaxInFlight = 1 // too few slots for a reserve, so only priority applies
		q := newQueue(t, Config{}, g)
		results := make(chan rm.Result, 100)
		tell := func(r rm.Result) { results <- r }
		q.Call(call(rm.Prepare), e, tell)
		receive(t, g.arrived)
		for range 10 {
			q.Call(call(rm.Prepare), e, tell)
		}
		for range 10 {
			q.Call(ofBranch(3, rm.Commit), e, tell)
		}
		g.release()
		for i := range 20 {
			want := rm.Commit
			if i >= 10 {
				want = rm.Prepare
			}
			if p := receive(t, g.arrived); p != want {
				t.Fatalf("call %d was a %s", i, p)
			}
		}
		for range 21 {
			receive(t, results)
		}
	})
}

func TestFullQueueRejectsWithoutSending(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), at("x")
		e.MaxInFlight = 4
		q := newQueue(t, Config{MaxWaitingPrepares: 5, MaxWaitingFinishes: 7}, g)
		refused, answered := make(chan rm.Result, 100), make(chan rm.Result, 100)
		tell := func(r rm.Result) {
			if r.Undelivered {
				refused <- r
			} else {
				answered <- r
			}
		}
		for range 3 + 5 + 10 {
			q.Call(call(rm.Prepare), e, tell)
		}
		for range 1 + 7 + 20 {
			q.Call(call(rm.Status), e, tell)
		}
		for range 30 {
			if r := receive(t, refused); r.Kind != rm.Indefinite || !strings.Contains(r.Reason, "waiting") || r.Took != 0 {
				t.Fatalf("result = %+v, want an immediate Indefinite for a full queue", r)
			}
		}
		g.release()
		for range 16 {
			receive(t, answered)
		}
		checkForgotten(t, q)
	})
}

func TestPrepareThatWaitedTooLongIsNotSent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), at("x")
		e.MaxInFlight, e.PrepareTimeout = 1, time.Second
		q := newQueue(t, Config{}, g)
		finished, late, inTime := make(chan rm.Result, 1), make(chan rm.Result, 1), make(chan rm.Result, 1)
		q.Call(ofBranch(3, rm.Commit), e, func(r rm.Result) { finished <- r })
		q.Call(call(rm.Prepare), e, func(r rm.Result) { late <- r })
		time.Sleep(time.Second + time.Microsecond)
		q.Call(call(rm.Prepare), e, func(r rm.Result) { inTime <- r })
		g.release()
		if r := receive(t, finished); r.Kind != rm.Done || r.Took != time.Second+time.Microsecond {
			t.Errorf("result = %+v, want Done after just over a second", r)
		}
		if r := receive(t, late); r.Kind != rm.Indefinite || !r.Undelivered || !strings.Contains(r.Reason, "waited longer") {
			t.Errorf("result = %+v, want undelivered after waiting too long", r)
		}
		if r := receive(t, inTime); r.Kind != rm.Yes {
			t.Errorf("result = %+v, want Yes", r)
		}
	})
}

// Queued calls use a raised limit immediately.
func TestRaisedLimitStartsWaitingCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), at("x")
		e.MaxInFlight = 1
		q := newQueue(t, Config{}, g)
		for range 20 {
			q.Call(call(rm.Commit), e, func(rm.Result) {})
		}
		synctest.Wait()
		if n := len(g.arrived); n != 1 {
			t.Errorf("%d calls in flight, want 1", n)
		}
		e.MaxInFlight = 12
		q.Call(call(rm.Commit), e, func(rm.Result) {})
		synctest.Wait()
		if n := len(g.arrived); n != 12 {
			t.Errorf("%d calls in flight, want 12", n)
		}
	})
}

func TestCloseEndsEverythingOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), at("x")
		e.MaxInFlight = 4
		q := New(Config{}, g)
		var done atomic.Int32
		told := make([]atomic.Int32, 50)
		for i := range told {
			q.Call(call(rm.Prepare), e, func(r rm.Result) {
				done.Add(1)
				if told[i].Add(1) != 1 || r.Kind != rm.Indefinite || r.Undelivered == (i < 3) {
					t.Errorf("call %d: %+v", i, r)
				}
			})
		}
		for range 3 {
			receive(t, g.arrived)
		}
		q.Close()
		if n := done.Load(); n != 50 {
			t.Fatalf("Close returned after %d of 50 callbacks", n)
		}
		q.Close() // Close is idempotent
		if r := ask(t, q, call(rm.Prepare), e); r.Kind != rm.Indefinite || !r.Undelivered || r.Reason != "the coordinator is shutting down" {
			t.Errorf("result = %+v, want undelivered because of the shutdown", r)
		}
	})
}

// A callback can call the same service again without deadlocking.
func TestCallbackMayCallAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		e := at("x")
		e.MaxInFlight = 1
		q := newQueue(t, Config{}, willing())
		end := make(chan rm.Result, 1)
		var again func(n int) func(rm.Result)
		again = func(n int) func(rm.Result) {
			return func(r rm.Result) {
				if n == 0 {
					end <- r
					return
				}
				q.Call(call(rm.Commit), e, again(n-1))
			}
		}
		q.Call(call(rm.Prepare), e, again(20))
		if r := receive(t, end); r.Kind != rm.Done {
			t.Errorf("result = %+v, want Done", r)
		}
	})
}

// Services that come and go leave nothing behind.
func TestIdleServicesAreForgotten(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := newQueue(t, Config{}, willing())
		for i := range 500 {
			c := call(rm.Prepare)
			c.Service = fmt.Sprint("s", i)
			q.Call(c, at("x"), func(rm.Result) {})
		}
		checkForgotten(t, q)
	})
}

// checkForgotten waits until the queue is idle and checks that it retains no state.
func checkForgotten(t *testing.T, q *Queue) {
	t.Helper()
	synctest.Wait()
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.services) != 0 || len(q.undecided) != 0 {
		t.Errorf("%d services and %d prepares still have state", len(q.services), len(q.undecided))
	}
}

// When a service changes its address, queued calls go to the new one immediately, and calls
// hanging at the old one are abandoned after a grace period.
func TestMovedServiceIsCalledAtNewAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), at("old")
		e.MaxInFlight, e.Version = 2, 1
		q := newQueue(t, Config{}, only("old", g), only("new", willing()))
		results := make(chan rm.Result, 10)
		done := func(r rm.Result) { results <- r }
		q.Call(call(rm.Commit), e, done) // both hang at the old address
		q.Call(ofBranch(3, rm.Prepare), e, done)
		receive(t, g.arrived)
		receive(t, g.arrived)
		for i := range 4 {
			q.Call(ofBranch(uint32(10+i), rm.Prepare), e, done)
		}
		moved := at("new")
		moved.MaxInFlight, moved.Version = 8, 2
		q.Update("ledger", moved)
		for range 4 {
			if r := receive(t, results); r.Kind != rm.Yes || r.Took != 0 {
				t.Errorf("a call that waited: %+v", r)
			}
		}
		q.Call(ofBranch(20, rm.Prepare), e, done) // from a caller with the stale endpoint
		if r := receive(t, results); r.Kind != rm.Yes {
			t.Errorf("result = %+v, want Yes", r)
		}
		for range 2 {
			if r := receive(t, results); r.Kind != rm.Indefinite || r.Reason != "the service has moved" || r.Took != overtakenGrace {
				t.Errorf("a call that hangs: %+v", r)
			}
		}
	})
}

// Once its transaction is decided, a prepare or execute frees its slot: it is abandoned if in
// flight, and dropped if queued.
func TestPrepareOfDecidedTransactionFreesItsSlot(t *testing.T) {
	for _, phase := range []rm.Phase{rm.Prepare, rm.Execute} {
		t.Run(phase.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { overtaken(t, phase) })
		})
	}
}

func overtaken(t *testing.T, phase rm.Phase) {
	var sent []uint32 // branches; one at a time
	e := at("x")
	e.MaxInFlight = 2 // one of the two is kept for rollbacks
	q := newQueue(t, Config{}, answering(func(ctx context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
		if c.Phase == phase {
			if sent = append(sent, c.Branch); c.Branch == 1 {
				<-ctx.Done()
			}
		}
		return well(c)
	}))
	results := make([]rm.Result, 4)
	for branch := uint32(1); branch <= 3; branch++ {
		q.Call(ofBranch(branch, phase), e, func(r rm.Result) { results[branch] = r })
	}
	synctest.Wait()
	for _, branch := range []uint32{1, 2} {
		if r := ask(t, q, ofBranch(branch, rm.Rollback), e); r.Kind != rm.Done {
			t.Fatalf("result = %+v, want Done", r)
		}
	}
	time.Sleep(overtakenGrace)
	checkForgotten(t, q)
	if r := results[1]; r.Kind != rm.Indefinite || r.Undelivered || r.Reason != "the transaction was decided" {
		t.Errorf("the call that hung: %+v", r)
	}
	if r := results[2]; r.Kind != rm.Indefinite || !r.Undelivered || r.Reason != "the transaction was decided before the call was sent" {
		t.Errorf("the call that waited: %+v", r)
	}
	if r := results[3]; r.Kind != well(call(phase)).Kind {
		t.Errorf("the call that is still wanted: %+v", r)
	}
	if fmt.Sprint(sent) != "[1 3]" {
		t.Errorf("calls for the branches %v were sent, want [1 3]", sent)
	}
}

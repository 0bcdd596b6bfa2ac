package queue

import (
	"context"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func act(phase rm.Phase) *rm.Call {
	c := call(phase)
	c.Action = "book"
	return c
}

func withAction() rm.Endpoint {
	e := at("x")
	e.MaxInFlight = 8
	e.Actions = map[string]rm.Action{"book": {DoURL: "x/do", UndoURL: "x/undo", Timeout: limit}}
	return e
}

// Actions that hang hold up neither the prepared branches of their service nor the undo of others.
func TestHangingActionsDoNotBlockFinishing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), withAction()
		q := newQueue(t, Config{}, g)
		results := make(chan rm.Result, 1000)
		tell := func(r rm.Result) { results <- r }
		for range 100 {
			q.Call(act(rm.Do), e, tell)
		}
		for range 6 {
			receive(t, g.arrived)
		}
		for _, c := range []*rm.Call{call(rm.Prepare), ofBranch(3, rm.Commit), ofBranch(4, rm.Rollback), act(rm.Undo), act(rm.Undo)} {
			q.Call(c, e, tell)
			if p := receive(t, g.arrived); p != c.Phase {
				t.Errorf("a %s went before the %s", p, c.Phase)
			}
		}
		if n := q.InFlight("ledger", 0); n != 11 {
			t.Errorf("InFlight = %d, want 11", n)
		}
		g.release()
		for range 105 {
			receive(t, results)
		}
		checkForgotten(t, q)
	})
}

// The coordinator needs the response to every do. A decision, a long wait or a change of
// address neither drops the call nor shortens its timeout.
func TestActionCallIsNeverDropped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), withAction()
		e.MaxInFlight = 1
		e.Actions["book"] = rm.Action{DoURL: "x/do", UndoURL: "x/undo", Timeout: time.Hour}
		q := newQueue(t, Config{MaxWaitingPrepares: 1}, g)
		results := make(chan rm.Result, 10)
		for range 3 {
			q.Call(act(rm.Do), e, func(r rm.Result) { results <- r })
		}
		receive(t, g.arrived)
		q.Call(call(rm.Rollback), e, func(rm.Result) {}) // for the same branch
		moved := e
		moved.Version, moved.Actions = 1, map[string]rm.Action{"book": {DoURL: "y/do", UndoURL: "y/undo", Timeout: time.Hour}}
		q.Update("ledger", moved)
		time.Sleep(30 * time.Minute)
		g.release()
		for i := range 3 {
			if r := receive(t, results); r.Kind != rm.Executed || i == 0 && r.Took != 30*time.Minute {
				t.Errorf("result = %+v, want Executed without being cut short", r)
			}
		}
	})
}

// A mail server that hangs does not keep its service from booking.
func TestAHangingOutboxLetsOtherActionsThrough(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, e := newGate(), withAction()
		q := newQueue(t, Config{}, g)
		results := make(chan rm.Result, 21)
		tell := func(r rm.Result) { results <- r }
		for range 20 {
			c := act(rm.Do)
			c.AfterCommit = true
			q.Call(c, e, tell)
		}
		mails := q.InFlight("ledger", 0)
		q.Call(act(rm.Do), e, tell)
		if n := q.InFlight("ledger", 0); mails != 6 || n != 7 {
			t.Errorf("%d calls in flight, and %d with the booking; want 6 and 7", mails, n)
		}
		g.release()
		for range 21 {
			receive(t, results)
		}
		checkForgotten(t, q)
	})
}

// Messages that have timed out before leave slots for the others, wait behind them, and still get a turn.
func TestHangingMessagesDoNotDelayOthers(t *testing.T) {
	for _, slots := range []int{1, 2, 8} {
		bubble.Test(t, func(t *testing.T) {
			e := withAction()
			e.MaxInFlight = slots
			q := newQueue(t, Config{}, answering(func(ctx context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
				if c.Timeouts > 0 {
					<-ctx.Done()
				}
				return well(c)
			}))
			message := act(rm.Do)
			message.AfterCommit = true
			hung := *message
			hung.Timeouts = 1
			results := make(chan rm.Result, 100)
			for range cap(results) {
				q.Call(&hung, e, func(r rm.Result) { results <- r })
			}
			if n := q.InFlight("ledger", 0); n != max(slots/2, 1) {
				t.Errorf("%d of %d slots hang", n, slots)
			}
			var want time.Duration
			if slots == 1 { // the one attempt under way must end first
				want = e.Timeout(&hung)
			}
			began, sent := time.Now(), make(chan time.Duration, 1)
			q.Call(message, e, func(rm.Result) { sent <- time.Since(began) })
			if waited := <-sent; waited != want {
				t.Errorf("with %d slots a message waited %v, want %v", slots, waited, want)
			}
			for range cap(results) {
				<-results
			}
			checkForgotten(t, q)
		})
	}
}

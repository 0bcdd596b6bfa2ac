//go:build integration

package overload

import (
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// plainQueue is the baseline for flow control. It sends new work in order of arrival, through the slots that
// max_in_flight gives it, and everything else at once. It has no window, and drops nothing.
type plainQueue struct {
	w       *world
	slots   sync.Map // of chan struct{}, by service and kind of call. A channel serves its senders in order.
	running sync.WaitGroup
}

func (q *plainQueue) Call(c *rm.Call, e rm.Endpoint, done func(rm.Result)) {
	known, _ := q.slots.LoadOrStore([2]any{c.Service, c.Phase.IsAction()}, make(chan struct{}, e.MaxInFlight*3/4))
	slots := known.(chan struct{})
	q.running.Go(func() {
		if c.Phase.DoesWork() || c.Phase == rm.Do {
			slots <- struct{}{}
			defer func() { <-slots }()
		}
		timeout := time.NewTimer(e.Timeout(c))
		defer timeout.Stop()
		done(respond(q.w, c, timeout.C))
	})
}

func (q *plainQueue) Update(string, rm.Endpoint)   {}
func (q *plainQueue) Withdraw(func(*rm.Call) bool) {}
func (q *plainQueue) WithdrawDo(txnid.ID, uint32)  {}
func (q *plainQueue) Prioritize(txnid.ID, uint32)  {}

func (q *plainQueue) Close() {
	q.w.Close()
	q.running.Wait()
}

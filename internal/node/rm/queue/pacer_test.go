package queue

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// stingyLender lends no turn, and counts the calls that were charged.
type stingyLender struct {
	mu      sync.Mutex
	charged int
}

func (l *stingyLender) Lend(_ string, request flow.LoanRequest) (flow.Loan, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.charged += request.Charged
	return flow.Loan{}, nil
}

func (l *stingyLender) Share() flow.Share { return flow.Share{Led: 1, Shards: 1} }

func TestWhichCallsWaitForATurnAndWhichAreCharged(t *testing.T) {
	check := call(rm.Do)
	check.Check = true
	doubtful := ofBranch(7, rm.Commit) // its response is unclear, so a status request follows
	for name, c := range map[string]struct {
		call    *rm.Call
		waits   bool
		charged int
	}{
		"prepare": {call(rm.Prepare), true, 0}, "execute": {call(rm.Execute), true, 0},
		"do": {call(rm.Do), true, 0}, "undo": {call(rm.Undo), true, 0},
		"commit": {call(rm.Commit), false, 1}, "rollback": {call(rm.Rollback), false, 1},
		"status": {call(rm.Status), false, 1}, "check": {check, false, 1}, "doubtful commit": {doubtful, false, 2},
		"listing": {call(rm.List), false, 0}, "probe": {rm.Probe("", true), false, 0},
	} {
		bubble.Test(t, func(t *testing.T) {
			q := newQueue(t, Config{}, answering(func(_ context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
				if c == doubtful {
					return rm.Result{Responded: true, Unclear: true}
				}
				return well(c)
			}))
			lender, done := &stingyLender{}, make(chan rm.Result, 1)
			c.call.Service = "ledger"
			q.SetRate("ledger", 1, lender)
			q.Call(c.call, at("http://h"), func(r rm.Result) { done <- r })
			time.Sleep(time.Second)
			synctest.Wait()
			if waits := len(done) == 0; waits != c.waits || lender.charged != c.charged {
				t.Errorf("%s: waits: %v, charged: %d", name, waits, lender.charged)
			}
			q.SetRate("ledger", 0, lender)
			if r := receive(t, done); r.Cause == failure.Unsent {
				t.Errorf("%s was not sent once the rate was removed", name)
			}
		})
	}
}

// ownLender is the lender of a cluster with one node.
type ownLender struct {
	stingyLender
	flow.Lender
	began time.Time
}

func (l *ownLender) Lend(_ string, request flow.LoanRequest) (flow.Loan, error) {
	return l.Lender.Lend(time.Since(l.began).Microseconds(), 1, "", request), nil // a pacer has one ask on its way at most
}

func TestOrderOfTurns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		sent := make(chan string, 16)
		q := newQueue(t, Config{}, answering(func(_ context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
			sent <- c.Token
			return well(c)
		}))
		q.SetRate("ledger", 1, &ownLender{began: time.Now()})
		ask(t, q, call(rm.Do), at("http://h")) // takes the first turn, so that all further calls wait
		<-sent
		var ended sync.WaitGroup
		for i, name := range []string{"new", "new", "message", "message", "validation", "begun", "undo"} {
			c := ofBranch(uint32(10+i), rm.Do)
			c.Token, c.Continues, c.AfterCommit = name, name == "begun", name == "message" || name == "validation"
			switch name {
			case "undo":
				c.Phase = rm.Undo
			case "validation":
				c.Phase, c.TimeLeftUs = rm.Validate, time.Second.Microseconds()
			}
			ended.Add(1)
			q.Call(c, at("http://h"), func(rm.Result) { ended.Done() })
		}
		ended.Wait()
		var got []string
		for len(sent) > 0 {
			got = append(got, <-sent)
		}
		// The validation has missed its second, and is not sent.
		if want := []string{"undo", "begun", "message", "new", "message", "new"}; !slices.Equal(got, want) {
			t.Errorf("got %q", got)
		}
	})
}

func TestBackgroundWorkOfAllLanesSharesEveryFifthTurn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		sent := make(chan string, 120)
		q := newQueue(t, Config{}, answering(func(_ context.Context, c *rm.Call, _ *rm.Endpoint) rm.Result {
			sent <- c.Token
			return well(c)
		}))
		q.SetRate("ledger", 1, &ownLender{began: time.Now()})
		ask(t, q, call(rm.Do), at("http://h")) // takes the first turn, so that all further calls wait
		<-sent
		for i, c := range slices.Repeat([]rm.Call{
			{
				Phase:   rm.Do,
				Request: dispatch.Request{Token: "user", TimeLeftUs: time.Minute.Microseconds(), TxnTimeoutUs: time.Minute.Microseconds()},
			},
			{
				Phase: rm.Do,
				Request: dispatch.Request{
					Token: "import", TimeLeftUs: time.Hour.Microseconds(), TxnTimeoutUs: time.Hour.Microseconds(), Background: true,
				},
			},
			{Phase: rm.Do, Request: dispatch.Request{Token: "retry", AfterCommit: true, Failures: 1}},
			{Phase: rm.Rollback, Request: dispatch.Request{Token: "tombstone", Tombstone: true}},
		}, 30) {
			c.Service, c.Branch = "ledger", uint32(10+i)
			q.Call(&c, at("http://h"), func(rm.Result) {})
		}
		got := map[string]int{}
		for range 30 {
			got[receive(t, sent)]++
		}
		if !maps.Equal(got, map[string]int{"user": 24, "import": 2, "retry": 2, "tombstone": 2}) {
			t.Errorf("got %v", got)
		}
	})
}

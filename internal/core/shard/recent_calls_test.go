package shard

import "testing"

func TestRecentCallsCountEachFailedPrepareOnce(t *testing.T) {
	for name, c := range map[string]struct {
		result          CallDone
		failed, handled bool
	}{
		"an error":        {CallDone{Reason: "full", Contact: ContactResponse}, true, false},
		"a 429":           {CallDone{Reason: "full", Contact: ContactResponse, Throttled: true}, true, false},
		"no response":     {CallDone{Reason: "full", Contact: ContactNone}, true, false},
		"a lock conflict": {CallDone{Reason: "locked", Contact: ContactResponse, LockConflict: true}, false, true},
		"sold out":        {CallDone{Answer: VoteNo, Contact: ContactResponse}, false, true},
		"never sent":      {CallDone{Undelivered: true, Unsent: true}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			const transactions = 3
			d := newSteady(t, 1)
			for n := range transactions {
				d.submit(d.id(n, 0, 1), nil, "a")
			}
			prepares := 0
			for range 300 { // beyond the timeout of 1 s, after which the rollbacks succeed
				calls := d.calls
				d.calls = nil
				for i, call := range calls {
					if call.Phase != PhasePrepare {
						d.answerCall(&calls[i])
						continue
					}
					prepares++
					done := c.result
					done.ID, done.Branch, done.Phase, done.Attempt, done.Term = call.ID, call.Branch, call.Phase, call.Attempt, call.Term
					d.step(&done)
				}
				d.pass(10)
			}
			h, got := d.s.Health("a"), d.s.RecentCalls("a", d.nowUs)
			if c.failed && (prepares <= transactions || h.Failures != 0) {
				t.Fatalf("%d prepares and %d failures, want retries and then successful rollbacks", prepares, h.Failures)
			}
			if c.failed && (got.FailedPrepares != transactions || h.PrepareError != "full") || !c.failed && got.FailedPrepares != 0 ||
				(got.HandledPrepares > 0) != c.handled || (int(got.RateLimited) == prepares) != c.result.Throttled {
				t.Errorf("after %d prepares: %+v, and the error %q", prepares, got, h.PrepareError)
			}
			if later := d.s.RecentCalls("a", d.nowUs+recentSlots*recentSlotUs); later != (RecentCalls{}) {
				t.Errorf("a minute later: %+v", later)
			}
		})
	}
}

// Another branch's no vote cuts a slow prepare short, which is no fault of its service.
func TestAbandonedPrepareIsNoFailure(t *testing.T) {
	d := newSteady(t, 1)
	d.submit(d.id(0, 0, 1), nil, "a", "b")
	slow, refused := d.calls[0], d.calls[1]
	d.step(&CallDone{ID: refused.ID, Branch: refused.Branch, Phase: PhasePrepare, Attempt: refused.Attempt, Term: refused.Term, Answer: VoteNo})
	d.step(&CallDone{ID: slow.ID, Branch: slow.Branch, Phase: PhasePrepare, Attempt: slow.Attempt, Term: slow.Term, Contact: ContactNone})
	if got := d.s.RecentCalls(slow.Service, d.nowUs); got != (RecentCalls{Calls: 1}) || d.s.Health(slow.Service).Contact == ContactNone {
		t.Errorf("recent calls = %+v, health = %+v", got, d.s.Health(slow.Service))
	}
}

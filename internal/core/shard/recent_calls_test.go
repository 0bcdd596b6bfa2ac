package shard

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/failure"
)

func TestRecentCallsCountEachFailedPrepareOnce(t *testing.T) {
	for name, c := range map[string]struct {
		result          CallDone
		failed, handled bool
	}{
		"an error":        {CallDone{Reason: "full", Contact: ContactResponse}, true, false},
		"a 429":           {CallDone{Reason: "full", Contact: ContactResponse, Cause: failure.RateLimited}, true, false},
		"no response":     {CallDone{Reason: "full", Contact: ContactNone}, true, false},
		"a lock conflict": {CallDone{Reason: "locked", Contact: ContactResponse, Cause: failure.LockConflict}, false, true},
		"sold out":        {CallDone{Response: VoteNo, Contact: ContactResponse}, false, true},
		"never sent":      {CallDone{Undelivered: true, Cause: failure.Unsent}, false, false},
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
				(got.HandledPrepares > 0) != c.handled || (int(got.RateLimited) == prepares) != (c.result.Cause == failure.RateLimited) {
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
	d.step(&CallDone{ID: refused.ID, Branch: refused.Branch, Phase: PhasePrepare, Attempt: refused.Attempt, Term: refused.Term, Response: VoteNo})
	d.step(&CallDone{ID: slow.ID, Branch: slow.Branch, Phase: PhasePrepare, Attempt: slow.Attempt, Term: slow.Term, Contact: ContactNone})
	if got := d.s.RecentCalls(slow.Service, d.nowUs); got != (RecentCalls{Calls: 1}) || d.s.Health(slow.Service).Contact == ContactNone {
		t.Errorf("recent calls = %+v, health = %+v", got, d.s.Health(slow.Service))
	}
}

func TestPrepareWithoutAVoteAtTheTimeoutIsAFailure(t *testing.T) {
	const wholeTimeoutUs = 1_100_000 // the result arrives 100 ms after the timeout of 1 s
	for name, c := range map[string]struct {
		result          CallDone
		rolledBack      bool // by the client, before the timeout
		failed, handled int32
	}{
		"no response":             {result: CallDone{Contact: ContactNone, TookUs: wholeTimeoutUs}, failed: 1},
		"a late yes":              {result: CallDone{Response: VoteYes, TookUs: wholeTimeoutUs}, failed: 1},
		"a no after the rollback": {result: CallDone{Response: VoteNo, TookUs: wholeTimeoutUs}, failed: 1},
		"a lock conflict":         {result: CallDone{Cause: failure.LockConflict, TookUs: wholeTimeoutUs}, handled: 1},
		"a no for a conflict":     {result: CallDone{Response: VoteNo, Retryable: true, TookUs: wholeTimeoutUs}, handled: 1},
		"sent at the last moment": {result: CallDone{Response: VoteYes, TookUs: 150_000}, handled: 1},
		"sent after the timeout":  {result: CallDone{Contact: ContactNone, TookUs: 50_000}},
		"never sent":              {result: CallDone{Undelivered: true, Cause: failure.Unsent}},
		"the client rolls back":   {result: CallDone{Contact: ContactNone, TookUs: wholeTimeoutUs}, rolledBack: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newSteady(t, 1)
			id := d.id(0, 0, 1)
			d.submit(id, nil, "a", "b")
			d.answer("a")
			prepare := d.hung[0]
			if c.rolledBack {
				d.step(&Rollback{Token: 99, ID: id})
			}
			for range 11 {
				d.pass(100)
				d.answer("") // the rollbacks overtake the prepare
			}
			done := c.result
			done.ID, done.Branch, done.Phase, done.Attempt, done.Term = id, prepare.Branch, PhasePrepare, prepare.Attempt, prepare.Term
			d.step(&done)
			got, h := d.s.RecentCalls("a", d.nowUs), d.s.Health("a")
			if got.FailedPrepares != c.failed || got.HandledPrepares != c.handled || (h.PrepareCause == failure.VoteOverdue) != (c.failed > 0) {
				t.Errorf("recent calls = %+v, health = %+v", got, h)
			}
			if other := d.s.RecentCalls("b", d.nowUs); other.FailedPrepares != 0 || len(d.s.participants.overdue) != 0 {
				t.Errorf("the service that voted has %+v, and %d prepares are still overdue", other, len(d.s.participants.overdue))
			}
		})
	}
}

func TestResponsesBetweenSilencesAreNoticed(t *testing.T) {
	for calls, wantS := range map[string]int64{ // one character a second: r is a response, and s is a silence
		"rrrsssss":                               0, // an outage
		"rrsrssss":                               0, // one response overtook the first silence
		"ssssrsss":                               3,
		"srrsrrsr":                               6,
		"sssr" + strings.Repeat("r", 60):         0,
		"sssr" + strings.Repeat("r", 60) + "sss": 0, // an outage, long after a restart
	} {
		d := newSteady(t, 1)
		for _, call := range calls {
			d.nowUs += 1_000_000
			d.step(&Probed{Service: "a", Error: "failed", Contact: map[rune]Contact{'r': ContactResponse, 's': ContactNone}[call]})
		}
		if got := d.s.RecentCalls("a", d.nowUs).IntermittentUs / 1_000_000; got != wantS {
			t.Errorf("%s: intermittent for %d s, want %d s", calls, got, wantS)
		}
	}
}

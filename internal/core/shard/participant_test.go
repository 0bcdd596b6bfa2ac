package shard

import (
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// One participant is down for minutes while it and a healthy one each get 100 transactions a
// second. The healthy one is unaffected. The other's backlog and retry rate stay bounded, and
// once it recovers the backlog drains and new work is accepted.
func TestUnresponsiveParticipantIsIsolated(t *testing.T) {
	for _, how := range []string{"hangs", "refuses connections"} {
		t.Run(how, func(t *testing.T) {
			d := newSteady(t, 1)
			d.s.cfg.MaxOpenTransactions = 2_000 // reached after 20 s
			most := unresponsiveShare * d.s.cfg.MaxOpenTransactions
			var taken txnid.ID
			refused, asked := 0, 0
			for n := range 10_000 {
				d.nowUs += 10_000
				id := d.id(2*n, 0, 1)
				switch r := d.submit(id, nil, "silent"); {
				case r.Err == nil:
					taken = id
				case r.Err.Code != reason.Overloaded || r.Err.RetryAfterMs == 0 || r.Err.Hint == "" || r.Err.Details["service"] != "silent":
					t.Fatalf("unexpected rejection %+v", r.Err)
				case d.s.State().Get(id) != nil:
					t.Fatal("a rejected transaction was stored")
				default:
					refused++
				}
				if r := d.submit(d.id(2*n+1, 0, 1), nil, "other"); r.Err != nil {
					t.Fatalf("after %d s, a transaction at the healthy participant was rejected: %v", n/100, r.Err)
				}
				d.answer("silent")
				if how != "hangs" {
					asked += len(d.hung)
					d.fail()
				}
				if n == 9_000 {
					asked = 0
				}
			}
			if owed := d.s.State().OpenAt("silent"); refused == 0 || owed > most {
				t.Errorf("%d rejected and %d open, want some rejected and at most %d open", refused, owed, most)
			}
			if asked > 10*1_000_000/retryPaceUs*3/2 {
				t.Errorf("too many calls in 10 s: %d", asked)
			}
			// A retry of an accepted transaction is not rejected.
			d.token++
			d.step(&Submit{Token: d.token, ID: taken, Wait: WaitDecided})
			if r, ok := d.replies[d.token]; !ok || r.View == nil {
				t.Errorf("reply to a retry = %+v, want a view", r)
			}
			// The same holds for a new leader, which retries only part of the backlog at a
			// time.
			d.step(&StepDown{})
			d.calls, d.hung = nil, nil
			d.lead()
			n, oldestMs := d.s.InDoubt()
			if h := d.s.Health("silent"); n == 0 || h.InDoubt+d.s.Health("other").InDoubt != n || h.InDoubtMs != oldestMs {
				t.Errorf("%d are in doubt since %d, and a new leader counts %+v", n, oldestMs, h)
			}
			if len(d.calls) > maxRetries {
				t.Errorf("a new leader makes %d calls at once", len(d.calls))
			}
			if r := d.submit(d.id(1<<30, 0, 1), nil, "silent"); r.Err == nil {
				t.Error("a new leader accepted work for the unresponsive participant")
			}

			// The participant recovers and responds within 10 ms.
			for ms := 0; d.s.State().Live() > 0; ms += 10 {
				if ms > 10_000 {
					t.Fatalf("%d transactions are open 10 s after the recovery", d.s.State().Live())
				}
				if len(d.calls) > maxRetries+1 { // one of them is new work
					t.Fatalf("too many concurrent calls after the recovery: %d", len(d.calls))
				}
				calls := d.calls
				d.calls = nil
				for i := range calls {
					d.answerCall(&calls[i])
				}
				if ms == 100 {
					if r := d.submit(d.id(1<<30+1, 0, 1), nil, "silent"); r.Err != nil {
						t.Errorf("new work was rejected 100 ms after the recovery: %v", r.Err)
					}
				}
				d.pass(10)
			}
			if d.s.Health("silent").InDoubt != 0 || d.s.participants.awaited != 0 || d.s.participants.byService["silent"].awaited != 0 || d.s.participants.byService["silent"].inBackoff != 0 || d.s.participants.byService["silent"].retries != 0 {
				t.Errorf("nonzero counters with no open transaction: %d, %+v", d.s.participants.awaited, d.s.participants.byService["silent"])
			}
		})
	}
}

// The combined backlog of 100 unresponsive participants is bounded, and never causes work for
// a healthy one to be rejected.
func TestBacklogOfManyUnresponsiveParticipantsIsBounded(t *testing.T) {
	d := newSteady(t, 1)
	d.s.cfg.MaxOpenTransactions = 1_000
	n := 0
	for range 60 {
		for i := range 100 {
			d.nowUs += 1_000
			for range 2 {
				n++
				d.submit(d.id(n, 0, 1), nil, fmt.Sprintf("silent-%d", i))
			}
			n++
			if r := d.submit(d.id(n, 0, 1), nil, "other"); r.Err != nil {
				t.Fatalf("a transaction at the healthy participant was rejected: %v", r.Err)
			}
			for i := range d.calls {
				if c := d.calls[i]; c.Service == "other" {
					d.calls = nil
					d.answerCall(&c)
					break
				}
			}
			d.answer("") // its commit
		}
		d.nowUs += 900_000
	}
	if live := d.s.State().Live(); live > unresponsiveShare*1_000+100 {
		t.Errorf("%d transactions are open", live)
	}
}

// A service's commits fail for a while, for example at a locked table, although it responds to other calls.
func TestBacklogThatFailedBesideResponsesDrainsAfterItsRepair(t *testing.T) {
	const backlog = 2_000
	d := newSteady(t, 1)
	broken, commits := map[txnid.ID]bool{}, map[txnid.ID]int{}
	respond := func() {
		for len(d.calls) > 0 {
			c := d.calls[0]
			d.calls = d.calls[1:]
			if c.Phase == PhaseCommit && c.Service == "bank" && broken[c.ID] {
				commits[c.ID]++
				d.hung = append(d.hung, c)
			} else {
				d.answerCall(&c)
			}
		}
		d.fail()
	}
	n := 0
	submit := func(fails bool) txnid.ID {
		n++
		id := d.id(n, 0, 1)
		broken[id] = fails
		d.submit(id, nil, "bank", "shop")
		respond()
		return id
	}
	run := func(ms int) {
		for ; ms > 0; ms -= 100 {
			submit(false)
			d.pass(100)
		}
	}
	stuck := submit(true)
	for range backlog {
		submit(true)
	}
	run(30_000)

	broken = map[txnid.ID]bool{stuck: true}
	run(2_000)
	if got := d.s.Health("bank").InDoubt; got != 1 {
		t.Errorf("2 s after the repair, %d of %d commits are in doubt, want only the stuck one", got, backlog+1)
	}

	// Commits that succeed after a few failures do not keep ending the backoff of the stuck one.
	commits[stuck] = 0
	for range 100 {
		flaky := submit(true)
		for commits[flaky] < 2 {
			run(100)
		}
		delete(broken, flaky)
		run(400)
	}
	if commits[stuck] > 30 {
		t.Errorf("beside 100 commits that recovered, the stuck one was sent %d times", commits[stuck])
	}
}

func TestHealthyParticipantHasSeveralCallsBesideThousandsOfDeadOnes(t *testing.T) {
	d := newSteady(t, 1)
	d.s.cfg.MaxOpenTransactions = 1_000
	for n := range unresponsiveShare * 1_000 {
		d.submit(d.id(n, 0, 1), nil, fmt.Sprintf("silent-%d", n))
	}
	for n := range 5 {
		if r := d.submit(d.id(10_000+n, 0, 1), nil, "other"); r.Err != nil {
			t.Errorf("call %d: %v", n+1, r.Err)
		}
	}
}

func TestFirstRetriesOfAnActionDoNotWaitForOtherRetries(t *testing.T) {
	d := newSteady(t, 1)
	d.step(d.newActions(txn.Undoable, 1, "hotel"))
	d.s.participant("hotel").retries = maxRetries
	d.answer("hotel")
	d.fail()
	d.pass(100)
	if len(d.calls) != 1 {
		t.Errorf("%d calls after the backoff, want the retry", len(d.calls))
	}
}

// The cost of handling a call to an unresponsive branch does not depend on the number of
// branches per transaction.
func TestUnresponsiveCallCostIsIndependentOfBranchCount(t *testing.T) {
	cost := func(txns, branches int) time.Duration {
		d := newSteady(t, 1)
		services := make([]string, branches)
		for i := range services {
			services[i] = fmt.Sprintf("s%d", i)
		}
		for n := range txns {
			if r := d.submit(d.id(n, 0, 1), nil, services...); r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		calls := len(d.calls)
		if calls != txns*branches {
			t.Fatalf("%d calls", calls)
		}
		d.hung, d.calls = d.calls, nil
		begin := time.Now()
		d.fail()
		return time.Since(begin) / time.Duration(calls)
	}
	if few, many := cost(4_000, 2), cost(125, 64); many > 20*few {
		t.Errorf("with 8,000 unresponsive branches, a response costs %v in 4,000 transactions and %v in 125", few, many)
	}
}

// A step at a participant with a full backlog is rejected, like a submission. The
// transaction's other steps are accepted.
func TestStepAtUnresponsiveParticipantIsRejected(t *testing.T) {
	d := newSteady(t, 1)
	d.s.cfg.MaxOpenTransactions = 10
	for n := range 100 {
		d.nowUs += 1_000_000
		d.submit(d.id(n, 0, 1), nil, "silent")
	}
	id := d.id(1000, 0, 1)
	d.token++
	d.step(&Submit{Token: d.token, ID: id, Begin: txn.AppendOpen(nil, &txn.Open{ID: id, TimeoutMs: 60_000, IdleMs: 60_000}), Wait: WaitNone})
	for i, service := range []string{"silent", "other"} {
		c := txn.Enlist{ID: id, Step: uint32(i + 1), Branches: []txn.EnlistBranch{{Service: service, Generation: 1}}, Ops: []txn.EnlistOp{{Payload: []byte(`1`)}}}
		d.token++
		d.step(&Enlist{Token: d.token, ID: id, Step: c.Step, Enlist: txn.AppendEnlist(nil, &c)})
		r, answered := d.replies[d.token]
		if !answered || (r.Err != nil) != (service == "silent") || r.Err != nil && r.Err.Details["service"] != service {
			t.Errorf("step at %s: unexpected reply %+v", service, r)
		}
	}
}

// While 100 commits hang at a participant for 30 s each, another transaction's lost prepare is
// still retried within its timeout.
func TestSlowCommitsDoNotStarvePrepareRetry(t *testing.T) {
	d := newSteady(t, 1)
	slow, lost := map[txnid.ID]bool{}, d.id(1<<29, 0, 1)
	var untilUs []int64 // when each call in d.hung ends
	prepares := 0
	fails := func(c *Call) {
		d.step(&CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: Indefinite})
	}
	work := func() {
		for len(d.hung) > 0 && untilUs[0] <= d.nowUs {
			c := d.hung[0]
			d.hung, untilUs = d.hung[1:], untilUs[1:]
			fails(&c)
		}
		for len(d.calls) > 0 {
			c := d.calls[0]
			d.calls = d.calls[1:]
			if c.ID == lost && c.Phase == PhasePrepare {
				prepares++
			}
			switch {
			case slow[c.ID] && c.Phase == PhaseCommit:
				d.hung, untilUs = append(d.hung, c), append(untilUs, d.nowUs+30_000_000)
			case c.ID == lost && prepares == 1:
				fails(&c)
			default:
				d.answerCall(&c)
			}
		}
	}
	for n := range 100 {
		id := d.id(n, 0, 1)
		slow[id] = true
		d.submit(id, nil, "s")
		work()
	}
	for n := range 5_200 { // 10 ms each
		d.submit(d.id(1000+n, 0, 1), nil, "s")
		if n == 5_000 {
			d.submit(lost, nil, "s")
		}
		work()
		d.nowUs += 10_000
		d.step(&Tick{})
		work()
	}
	if got := d.s.State().Get(lost); got.Abort != nil || prepares != 2 {
		t.Errorf("after %d prepares it is %s", prepares, got.Status)
	}
}

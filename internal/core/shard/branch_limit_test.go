package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// openAndExecute begins an interactive transaction, and requests an immediate operation at the service a.
func (d *steady) openAndExecute(open txn.Open) {
	d.t.Helper()
	open.IdleMs = 600_000
	d.token++
	d.step(&Submit{Token: d.token, ID: open.ID, Begin: txn.AppendOpen(nil, &open), Wait: WaitNone})
	step := &txn.Enlist{
		ID: open.ID, Step: 1, Branches: []txn.EnlistBranch{{Service: "a", Generation: 1}}, Ops: []txn.EnlistOp{{Payload: []byte(`1`), Now: true}},
	}
	d.token++
	d.step(&Enlist{Token: d.token, ID: open.ID, Step: 1, Enlist: txn.AppendEnlist(nil, step)})
}

// rejectExecutes lets time pass while every execute meets the limit. Other calls get no response.
func (d *steady) rejectExecutes(ms int) {
	d.t.Helper()
	for range ms / 10 {
		calls := d.calls
		d.calls = nil
		for _, c := range calls {
			if c.Phase == PhaseExecute {
				d.step(&CallDone{ID: c.ID, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Contact: ContactResponse, Cause: failure.BranchLimit})
			}
		}
		d.pass(10)
	}
}

func TestExecuteCarriesTheAgeOfTheFirstAttempt(t *testing.T) {
	d := newSteady(t, 1)
	first := d.id(1, 0, 1)
	d.openAndExecute(txn.Open{ID: first, TimeoutMs: 100})
	ageMs := d.s.State().Get(first).BeganMs
	check := func(when string, id txnid.ID) {
		t.Helper()
		if c := d.calls[len(d.calls)-1]; c.ID != id || c.Phase != PhaseExecute || c.Term != d.term || c.FirstBeganMs != ageMs || ageMs == 0 {
			t.Errorf("%s: %+v, want an execute with the age %d", when, c, ageMs)
		}
	}
	check("first attempt", first)
	d.pass(200)
	retry := txn.Open{ID: d.id(2, 0, 1), TimeoutMs: 60_000, RetryOf: first}
	d.openAndExecute(retry)
	check("retry", retry.ID)
	d.pass(200)
	d.step(&StepDown{})
	d.lead()
	d.openAndExecute(retry) // the client repeats its requests
	check("new leader", retry.ID)
}

func TestBranchLimitIsTrackedButIsNoFailure(t *testing.T) {
	d := newSteady(t, 1)
	d.pass(10)
	for n := range 3 {
		d.openAndExecute(txn.Open{ID: d.id(n, 0, 1), TimeoutMs: 1000})
	}
	d.openAndExecute(txn.Open{ID: d.id(3, 0, 1), TimeoutMs: 60_000})
	d.rejectExecutes(8000)
	got := d.s.BranchLimit("a", d.nowUs)
	if got.LastRejectedMs-got.FirstRejectedMs < 6000 || got.OpenedMs != 0 || got.GaveUp != 3 || d.s.Health("a").Failures != 0 {
		t.Errorf("after 8 s of rejections: %+v, %+v", got, d.s.Health("a"))
	}
	d.pass(1000) // the longest backoff
	c := d.calls[len(d.calls)-1]
	d.step(&CallDone{ID: c.ID, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: Executed, Results: [][]byte{[]byte(`1`)}})
	d.pass(60_000) // the transaction times out, but not for lack of a branch
	if later := d.s.BranchLimit("a", d.nowUs); later.OpenedMs <= got.LastRejectedMs || later != (BranchLimit{OpenedMs: later.OpenedMs}) {
		t.Errorf("a minute after the branch has opened: %+v", later)
	}
}

package shard

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// operate requests a step with one operation at the service a.
func (d *steady) operate(id txnid.ID, number uint32, op txn.EnlistOp) Token {
	d.t.Helper()
	c := &txn.Enlist{ID: id, Step: number, Branches: []txn.EnlistBranch{{Service: "a", Generation: 1}}, Ops: []txn.EnlistOp{op}}
	d.token++
	d.step(&Enlist{Token: d.token, ID: id, Step: number, Enlist: txn.AppendEnlist(nil, c)})
	return d.token
}

func (d *steady) requestCommit(id txnid.ID, wait WaitMode) Token {
	d.t.Helper()
	d.token++
	d.step(&Seal{Token: d.token, ID: id, Wait: wait})
	return d.token
}

// echo responds to executes and prepares until neither is left. An operation's result is its payload.
func (d *steady) echo() (calls string) {
	d.t.Helper()
	for len(d.calls) > 0 && (d.calls[0].Phase == PhaseExecute || d.calls[0].Phase == PhasePrepare) {
		c := d.calls[0]
		d.calls = d.calls[1:]
		calls += fmt.Sprintf("%s%.1s ", c.Phase, c.Operations)
		response := map[Phase]ResponseKind{PhaseExecute: Executed, PhasePrepare: VoteYes}[c.Phase]
		d.step(&CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: response, Results: c.Operations})
	}
	return calls
}

// failOver replaces the leader with a replica that has loaded its snapshot.
func (d *steady) failOver() {
	d.t.Helper()
	snapshot := snapshotOf(d.s)
	d.s, d.calls = New(d.s.cfg), nil
	if err := d.s.Restore(snapshot); err != nil {
		d.t.Fatal(err)
	}
	d.lead()
}

// withEarlyOperation begins a transaction that defers first, executes 2 and defers 3.
func withEarlyOperation(t *testing.T, first []byte) (*steady, txnid.ID) {
	d := newSteady(t, 1)
	id := d.id(1, 0, 1)
	d.open(id)
	d.operate(id, 1, txn.EnlistOp{Payload: first})
	read := d.operate(id, 2, txn.EnlistOp{Payload: []byte("2"), Now: true})
	if calls, results := d.echo(), d.replies[read].View.StepResults; calls != "execute[1 2] " || fmt.Sprintf("%s", results) != "[2]" {
		t.Fatalf("calls = %s, results = %s", calls, results)
	}
	d.operate(id, 3, txn.EnlistOp{Payload: []byte("3")})
	return d, id
}

func TestEarlyOperationKeepsItsResult(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*steady, txnid.ID)
		calls  string
	}{
		"with one leader":           {func(*steady, txnid.ID) {}, "prepare[3] "},
		"with a new leader":         {func(d *steady, _ txnid.ID) { d.failOver() }, "execute[1] execute[2] prepare[3] "},
		"with a new one, preparing": {func(d *steady, id txnid.ID) { d.requestCommit(id, WaitNone); d.failOver() }, "prepare[3] "},
	} {
		d, id := withEarlyOperation(t, []byte("1"))
		c.before(d, id)
		commit := d.requestCommit(id, WaitDecided)
		calls := d.echo()
		if v := d.replies[commit].View; calls != c.calls || v == nil || fmt.Sprintf("%s", v.Branches[0].Results) != "[1 3]" {
			t.Errorf("%s: calls = %s, response = %+v", name, calls, v)
		}
	}
}

func TestRetriedStepOfAnEarlyOperationGetsTheSameResponse(t *testing.T) {
	d, id := withEarlyOperation(t, []byte("1"))
	retry := d.operate(id, 1, txn.EnlistOp{Payload: []byte("1")})
	if v := d.replies[retry].View; v == nil || len(v.StepResults) != 1 || v.StepResults[0] != nil || len(d.calls) > 0 {
		t.Errorf("response = %+v, calls = %+v", v, d.calls)
	}
}

// The result of the prepare must not take the place of a lost early result.
func TestLargeEarlyResultsStayWithTheirLeader(t *testing.T) {
	for newLeader, want := range map[bool]int{false: 2, true: 0} {
		d, id := withEarlyOperation(t, bytes.Repeat([]byte("1"), DefaultConfig().MaxStoredResultBytes+1))
		commit := d.requestCommit(id, WaitDecided)
		if newLeader {
			d.failOver()
			commit = d.requestCommit(id, WaitDecided)
		}
		d.echo()
		if v := d.replies[commit].View; v.Txn.Status != txn.Committing || len(v.Branches[0].Results) != want || v.Branches[0].LacksResults != newLeader {
			t.Errorf("new leader %t: %s with %d results, want %d", newLeader, v.Txn.Status, len(v.Branches[0].Results), want)
		}
	}
}

func TestCommitRequestThatAwaitsEarlyResultsEnds(t *testing.T) {
	d, id := withEarlyOperation(t, []byte("1"))
	d.failOver()
	canceled, waiting := d.requestCommit(id, WaitNone), d.requestCommit(id, WaitNone)
	d.step(&Cancel{Token: canceled, ID: id})
	if err := d.replies[canceled].Err; err == nil || err.Code != reason.OutcomeUnknown {
		t.Errorf("canceled: error = %v, want OUTCOME_UNKNOWN", err)
	}
	d.respond(CallDone{Response: Lost})
	if v := d.replies[waiting].View; v == nil || v.Txn.Abort == nil || v.Txn.Abort.Reason != reason.ExecutionLost || d.s.requests.waiting != 0 {
		t.Errorf("response = %+v, with %d requests left", v, d.s.requests.waiting)
	}
}

func TestRefusalOfAnEarlyOperationAbortsAtTheLaterStep(t *testing.T) {
	d := newSteady(t, 1)
	id := d.id(1, 0, 1)
	d.open(id)
	d.operate(id, 1, txn.EnlistOp{Payload: []byte("1")})
	read := d.operate(id, 2, txn.EnlistOp{Payload: []byte("2"), Now: true})
	d.respond(CallDone{Response: Refused, Detail: refusal.Detail{Position: refusal.At(0)}})
	if a := d.replies[read].View.Txn.Abort; a == nil || a.Reason != reason.ExecuteRefused || a.Position != refusal.At(0) {
		t.Errorf("abort = %+v", a)
	}
	if len(d.calls) != 1 || d.calls[0].Phase != PhaseRollback {
		t.Errorf("calls = %+v, want a rollback", d.calls)
	}
}

func TestStepAfterACommutingOperationIsRejectedAndChangesNothing(t *testing.T) {
	d := newSteady(t, 1)
	id := d.id(1, 0, 1)
	d.open(id)
	d.operate(id, 1, txn.EnlistOp{Payload: []byte("1"), Commutes: true})
	read := d.operate(id, 2, txn.EnlistOp{Payload: []byte("2"), Now: true})
	if err := d.replies[read].Err; err == nil || err.Code != reason.CannotExecute || err.Hint == "" {
		t.Errorf("error = %v, want CANNOT_EXECUTE with a hint", err)
	}
	d.requestCommit(id, WaitNone)
	if calls := d.echo(); calls != "prepare[1] " {
		t.Errorf("calls = %s", calls)
	}
}

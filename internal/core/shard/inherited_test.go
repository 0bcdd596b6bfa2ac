package shard

import (
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

func TestNewLeaderMarksTheCallsThatItTakesOver(t *testing.T) {
	d := newSteady(t, 1)
	old, fresh := d.id(1, 0, 1), d.id(2, 0, 1)
	d.submit(old, nil, "silent")
	d.step(&StepDown{})
	d.calls = nil
	d.lead()
	d.submit(fresh, nil, "silent")
	seen := map[bool]int{}
	for _, c := range d.calls {
		if seen[c.Inherited]++; c.Inherited != (c.ID == old) {
			t.Errorf("%s of %s: Inherited = %t, want %t", c.Phase, c.ID, c.Inherited, c.ID == old)
		}
	}
	if seen[true] == 0 || seen[false] == 0 {
		t.Errorf("calls by Inherited = %v, want both kinds", seen)
	}
}

// The client already has the results of an inherited execute, so it may commit while the new leader repeats that call.
func TestPrepareReplacesAnInheritedExecute(t *testing.T) {
	for name, action := range map[string]*txn.Action{
		"no action": nil, "message": {Name: "act", Kind: txn.Retriable}, "undoable action": {Name: "act", Kind: txn.Undoable, InOrder: true},
	} {
		for _, inBackoff := range []bool{false, true} {
			d, id := leads(t, 1), homedID(0, 1, 1)
			d.open(1, id, 600_000)
			d.enlist(2, &txn.Enlist{
				ID: id, Step: 1, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}, {Service: "t", Generation: 1}},
				Ops: []txn.EnlistOp{{Payload: []byte(`1`), Now: true}, {Branch: 1, Payload: []byte(`2`), Action: action}}, Locks: exclusive("s/a"),
			})
			d.all()
			d.step(&StepDown{})
			d.step(&Lead{Term: 2})
			repeated := d.allCalls(2)
			if len(repeated) != 1 || repeated[0].Phase != PhaseExecute {
				t.Fatalf("%s: the new leader calls %+v, want one execute", name, repeated)
			}
			if inBackoff {
				d.step(&CallDone{ID: id, Phase: PhaseExecute, Attempt: repeated[0].Attempt, Term: 2, Response: Indefinite})
			}
			d.step(&Seal{Token: 3, ID: id, Wait: WaitNone})
			if !slices.ContainsFunc(d.allCalls(2), func(c Call) bool { return c.Service == "s" && c.Phase == PhasePrepare }) {
				t.Errorf("%s, in backoff %t: the branch gets no prepare", name, inBackoff)
			}
		}
	}
}

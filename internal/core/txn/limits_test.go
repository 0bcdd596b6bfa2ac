package txn

import (
	"slices"
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestStepsAreLimitedInOperationsAndBranches(t *testing.T) {
	id := testID(1)
	manyOperations := &Enlist{ID: id, Step: 1, Branches: []EnlistBranch{{Service: "a", Generation: 1}}, Ops: make([]EnlistOp, MaxOps)}
	manyBranches := &Enlist{ID: id, Step: 1}
	for i := range MaxBranches {
		manyBranches.Branches = append(manyBranches.Branches, EnlistBranch{Service: "s" + strconv.Itoa(i), Generation: 1})
		manyBranches.Ops = append(manyBranches.Ops, EnlistOp{Branch: uint32(i)})
	}
	oneMore := &Enlist{ID: id, Step: 2, Branches: []EnlistBranch{{Service: "b", Generation: 1}}, Ops: make([]EnlistOp, 1)}
	for name, full := range map[string]*Enlist{"operations": manyOperations, "branches": manyBranches} {
		s := withEntry(t, New(0, 1), openCommand(id), AppendEnlist(nil, full))
		if len(s.Get(id).Steps) != 1 {
			t.Fatalf("%s: a step that reaches the limit is rejected", name)
		}
		effects := applyCommands(t, s, AppendEnlist(nil, oneMore))
		if !slices.ContainsFunc(effects, func(e Effect) bool { return e.Reason == reason.TooManyOperations }) {
			t.Errorf("%s: a step beyond the limit does not get TOO_MANY_OPERATIONS", name)
		}
	}
}

func TestLostCommitsAreLimitedAcrossServices(t *testing.T) {
	lost := make([]txnid.ID, 95_000)
	for others, want := range map[int]int{0: 100_000, 10: 50_000, 11: 100} {
		s := New(0, 1)
		for i := range others {
			s.services[strconv.Itoa(i)] = &Service{Verification: Verification{Lost: lost}}
		}
		if got := s.roomForLost(&Service{}); got != want {
			t.Errorf("beside %d lost commits: room for %d, want %d", others*len(lost), got, want)
		}
	}
}

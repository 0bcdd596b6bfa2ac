package txn

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
)

func level11OfEach() [][]byte {
	locks := lock.Normalize([]lock.Need{{Key: "db/hot", Mode: lock.C}})
	begin := &Begin{ID: testID(1), Branches: []BeginBranch{{Service: "db", Generation: 9, Ops: [][]byte{{'1'}, {'2'}}, Commuting: []uint32{1}}}, Locks: locks}
	return [][]byte{
		AppendLevel(nil, LevelCommute),
		append(AppendOwned(nil, "shop"), labeled(orderLabels, AppendBegin(nil, begin))...),
		openCommand(testID(2)),
		stepAt(testID(2), 1, false),
		AppendEnlist(nil, &Enlist{ID: testID(2), Step: 2, Branches: []EnlistBranch{{Service: "db", Generation: 9}}, Ops: []EnlistOp{{Now: true}, {Commutes: true}}, Locks: locks}),
	}
}

func TestCommutingOperationsSurviveSnapshots(t *testing.T) {
	if lines, err := Describe(entryOf(level11OfEach()...)); err != nil || len(lines) != len(level11OfEach()) {
		t.Errorf("Describe = %q, %v", lines, err)
	}
	snapshot := snapshotOf(withEntry(t, New(0, 1), level11OfEach()...))
	s, err := Restore(0, 1, snapshot)
	if err != nil || !bytes.Equal(snapshotOf(s), snapshot) {
		t.Fatalf("restored differently: %v", err)
	}
	for _, got := range []*Txn{s.Get(testID(1)), s.Get(testID(2))} {
		if !slices.Equal(got.Branches[0].Commuting, []uint32{1}) || describeKeys(got) != "db/hot C" || got.WaitsForLocks() {
			t.Errorf("commuting = %v, keys = %s, waits = %t; want [1], db/hot C, false", got.Branches[0].Commuting, describeKeys(got), got.WaitsForLocks())
		}
	}
	applyCommands(t, s, stepAt(testID(2), 3, false, lock.Need{Key: "db/hot", Mode: lock.S}))
	if got := s.Get(testID(2)); describeKeys(got) != "db/hot X" || !got.WaitsForLocks() {
		t.Errorf("after a read: keys = %s, waits = %t; want db/hot X, true", describeKeys(got), got.WaitsForLocks())
	}
}

func TestCommutingRecordsNeedTheirLevel(t *testing.T) {
	for _, i := range []int{1, 4} {
		s := withEntry(t, New(0, 1), AppendLevel(nil, LevelHistory))
		if err := s.Apply(2, 1, entryOf(level11OfEach()[i]), new([]Effect)); !errors.Is(err, ErrFormat) {
			t.Errorf("record %d: error = %v, want ErrFormat", i, err)
		}
	}
}

package txn

import "testing"

// The oldest transaction waits for a saga, which is spared because it has started an action. When the saga then waits for
// the youngest, it first wounds the youngest and then yields itself. A replica that has just loaded a snapshot must agree.
func TestSnapshotDoesNotChangeTheOrderOfWounds(t *testing.T) {
	leader := bootedShards(t, 1)[0]
	oldest, saga, youngest := testID(1), testID(2), testID(3)
	charge := EnlistOp{Payload: []byte("1"), Act: &Action{Name: "charge", Kind: Undoable, Now: true}}
	leader.apply(epochMs, AppendOpen(nil, &Open{ID: oldest, TimeoutMs: 1000, IdleMs: 1000}))
	leader.apply(epochMs+1, AppendOpen(nil, &Open{ID: saga, TimeoutMs: 1000, IdleMs: 1000}), AppendEnlist(nil, &Enlist{
		ID: saga, Step: 1, Branches: []EnlistBranch{{Service: "a", Generation: 1}}, Ops: []EnlistOp{charge}, Locks: exclusive("a/1"),
	}))
	leader.apply(epochMs+2, AppendOpen(nil, &Open{ID: youngest, TimeoutMs: 1000, IdleMs: 1000}),
		AppendEnlist(nil, &Enlist{ID: youngest, Step: 1, Locks: exclusive("a/2")}),
		AppendEnlist(nil, &Enlist{ID: oldest, Step: 1, Locks: exclusive("a/1")}))
	if !leader.s.Get(oldest).WaitsForLocks() || leader.s.Get(saga).Status != Active {
		t.Fatalf("the oldest transaction does not wait for the saga:\n%s", leader.s)
	}

	follower := *leader
	follower.s = backedUp(t, []*clocked{leader})[0]
	for _, replica := range []*clocked{leader, &follower} {
		replica.apply(epochMs+3, AppendEnlist(nil, &Enlist{ID: saga, Step: 2, Locks: exclusive("a/2")}))
	}
	if leader.s.Get(youngest).Abort == nil {
		t.Fatalf("the saga has not wounded the youngest transaction:\n%s", leader.s)
	}
	if leader.s.Hash() != follower.s.Hash() {
		t.Errorf("the replicas differ:\n--- leader\n%s--- follower\n%s", leader.s, follower.s)
	}
}

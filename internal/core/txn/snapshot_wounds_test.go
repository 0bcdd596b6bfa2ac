package txn

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// The oldest transaction waits for a saga, which is not wounded because it has started an action. When the saga then
// waits for the youngest transaction, the youngest is wounded first, and the saga second. A replica that has just
// loaded a snapshot must wound them in the same order.
func TestSnapshotDoesNotChangeTheOrderOfWounds(t *testing.T) {
	leader := bootedShards(t, 1)[0]
	oldest, saga, youngest := testID(1), testID(2), testID(3)
	charge := EnlistOp{Payload: []byte("1"), Action: &Action{Name: "charge", Kind: Undoable, Now: true}}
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

// lockStep is a step that takes exclusive locks.
func lockStep(n int, step uint32, keys ...string) *Enlist {
	return &Enlist{ID: testID(n), Step: step, Locks: exclusive(keys...)}
}

// withAction adds an action to a step. Once the action has started, the transaction is wounded only if it waits for a lock.
func withAction(c *Enlist) *Enlist {
	c.Branches = []EnlistBranch{{Service: "a", Generation: 1}}
	c.Ops = []EnlistOp{{Payload: []byte("1"), Action: &Action{Name: "charge", Kind: Undoable, Now: true}}}
	return c
}

// takeSteps opens the steps' transactions at the same time, so that the lower id is older, and applies the steps.
func (c *clocked) takeSteps(steps ...*Enlist) {
	for _, step := range steps {
		c.apply(epochMs, openCommand(step.ID), AppendEnlist(nil, step))
	}
}

// A saga takes c/1 before a/1, and an older transaction waits for each key. The saga is wounded when it has to wait itself.
func TestSnapshotDoesNotChangeTheKeyOfAWound(t *testing.T) {
	for level, want := range map[uint32]struct{ running, loaded string }{
		LevelWoundKeys:     {"a", "a"},
		LevelWoundKeys - 1: {"c", "a"}, // the behavior of earlier releases, which must not change
	} {
		running := bootedShards(t, 1)[0]
		running.s.level = level
		running.takeSteps(lockStep(1, 1, "b/1"), withAction(lockStep(4, 1, "c/1")), lockStep(4, 2, "a/1"))
		loaded := *running
		loaded.s = backedUp(t, []*clocked{running})[0]
		for replica, service := range map[*clocked]string{running: want.running, &loaded: want.loaded} {
			replica.takeSteps(lockStep(2, 1, "c/1"), lockStep(3, 1, "a/1"), lockStep(4, 3, "b/1"))
			if got := replica.s.Get(testID(4)).Abort; got == nil || got.Service != service {
				t.Errorf("level %d: the saga's abort is %+v, want a wound at the service %s", level, got, service)
			}
		}
	}
}

// During the pause, a settlement hands a/1 to t2. That closes a cycle: t2 now waits for t3 at a/2, and t3 for t2 at a/3.
func TestSnapshotDuringAPauseDoesNotChangeTheVictims(t *testing.T) {
	running := bootedShards(t, 1)[0]
	running.takeSteps(withAction(lockStep(1, 1, "a/1")), lockStep(2, 1, "a/3"), lockStep(3, 1, "a/2"), lockStep(3, 2, "a/3"), lockStep(2, 2, "a/1", "a/2"))
	running.apply(epochMs, AppendAbort(nil, AbortCmd{ID: testID(1), Reason: reason.Timeout}))
	paused := secondIncarnation
	paused.Pause = true
	running.s = restoredFrom(t, backedUp(t, []*clocked{running}), paused)[0]
	running.apply(epochMs, AppendSettle(nil, SettleCmd{ID: testID(1)}))

	loaded := *running
	loaded.s = backedUp(t, []*clocked{running})[0]
	running.apply(epochMs, AppendEndPause(nil))
	loaded.apply(epochMs, AppendEndPause(nil))
	if running.s.Get(testID(3)).Abort == nil || running.s.Get(testID(2)).StepPending {
		t.Fatalf("the cycle is not broken:\n%s", running.s)
	}
	if running.s.Hash() != loaded.s.Hash() {
		t.Errorf("the replicas differ:\n--- running\n%s--- loaded\n%s", running.s, loaded.s)
	}
}

// A snapshot does not store whether the ABORT that revoked a one-phase transaction was retryable.
func TestSnapshotDoesNotChangeTheAbortOfASettledRevocation(t *testing.T) {
	running, id := bootedShards(t, 1)[0], testID(1)
	running.apply(epochMs, AppendBegin(nil, beginOf(id, []string{"a", "one-phase"})),
		AppendAbort(nil, AbortCmd{ID: id, Reason: reason.VotedNo, Retryable: true}))
	loaded := *running
	loaded.s = backedUp(t, []*clocked{running})[0]
	running.apply(epochMs, AppendSettle(nil, SettleCmd{ID: id}))
	loaded.apply(epochMs, AppendSettle(nil, SettleCmd{ID: id}))
	if got, want := loaded.s.Get(id).Abort, running.s.Get(id).Abort; got == nil || want == nil || *got != *want {
		t.Errorf("the abort is %+v after a snapshot, and %+v without one", got, want)
	}
}

package txn

import (
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

var secondIncarnation = RestoreOptions{Cluster: [16]byte{7}, Incarnation: 2}

// The backup captures the home shard while a transaction's first lock request is unanswered, and captures the lock
// shard earlier or later. In each case, the restored lock shard must be able to respond to that request.
func TestRestoredClaimRespondsToItsHome(t *testing.T) {
	id, needs := testID(2).WithHome(0, 2), exclusive("a/k", "db/k")
	claim := func(request uint32) []byte {
		return AppendClaim(nil, &ClaimCmd{ID: id, AgeMs: 2, Request: request, Whole: true, Needs: needs})
	}
	for name, atLockShard := range map[string][][]byte{
		"no request yet":    nil,
		"a later request":   {claim(1), claim(2)},
		"a partial release": {claim(1), AppendRelease(nil, Release{ID: id, Service: "db"})},
		"a full release":    {claim(1), AppendRelease(nil, Release{ID: id})},
	} {
		for _, local := range []bool{true, false} {
			begin := beginOf(id, []string{"a", "db"})
			begin.Foreign = []LockPart{{Shard: 1, Needs: needs}}
			if local {
				begin.Branches[1].Action = &Action{Name: "check", Kind: Check}
				begin.LocalIdleMs = 1000
			}
			logs := bootedShards(t, 2)
			logs[0].apply(epochMs, AppendBegin(nil, begin))
			logs[1].apply(epochMs, atLockShard...)

			s := restoredFrom(t, backedUp(t, logs), secondIncarnation)[1]
			if c := s.ForeignClaim(id); c == nil || c.Request != 1 || c.Releasing || !c.Granted {
				t.Errorf("%s, decided_by %t: the claim is %+v, want a grant of request 1", name, local, c)
			}
			if got := s.HeldKeys(id, "", 9); !slices.Equal(got, []string{"a/k", "db/k"}) {
				t.Errorf("%s, decided_by %t: the claim holds %q, want both keys", name, local, got)
			}
		}
	}
}

// The old cluster has aborted the transaction while its step waited. That canceled the wait, and granted nothing.
func TestCanceledWaitIsNotRestoredAsAGrant(t *testing.T) {
	logs := bootedShards(t, 2)
	id, needs := testID(2).WithHome(0, 2), exclusive("a/k")
	holder := beginOf(testID(1).WithHome(1, 2), []string{"a", "X", "a/k"})
	logs[0].apply(epochMs, AppendOpen(nil, &Open{ID: id, TimeoutMs: 1000, IdleMs: 1000}),
		AppendEnlist(nil, &Enlist{ID: id, Step: 1, Foreign: []LockPart{{Shard: 1, Needs: needs}}}))
	logs[1].apply(epochMs, AppendBegin(nil, holder),
		AppendClaim(nil, &ClaimCmd{ID: id, AgeMs: epochMs + 1, Request: 1, Needs: needs}), AppendRelease(nil, Release{ID: id, Waiting: true}))

	s := restoredFrom(t, backedUp(t, logs), secondIncarnation)[1]
	if _, behind, _ := s.Waiting(id, 9); !slices.Equal(behind, []txnid.ID{holder.ID}) {
		t.Errorf("the step waits for %v, want %s", behind, holder.ID)
	}
}

// The transaction has aborted while its second step waited, and stays open for its rollback. It never got that step's key.
func TestAbortedWaiterIsRestoredWithOnlyTheKeysThatItHad(t *testing.T) {
	id := testID(2).WithHome(0, 2)
	had, awaited := exclusive("a/had"), exclusive("a/awaited")
	first := AppendClaim(nil, &ClaimCmd{ID: id, AgeMs: epochMs + 1, Request: 1, Needs: had})
	holder := testID(1).WithHome(0, 2)
	waits := [][]byte{
		AppendClaim(nil, &ClaimCmd{ID: holder, Request: 1, Needs: awaited}), first,
		AppendClaim(nil, &ClaimCmd{ID: id, AgeMs: epochMs + 1, Request: 2, Needs: awaited}),
	}
	for name, atLockShard := range map[string][][]byte{
		"before the step": {first},
		"while it waits":  waits,
		"after the abort": append(slices.Clone(waits), AppendRelease(nil, Release{ID: id, Waiting: true})),
	} {
		logs := bootedShards(t, 2)
		logs[0].apply(epochMs, AppendOpen(nil, &Open{ID: id, TimeoutMs: 1000, IdleMs: 1000}),
			AppendEnlist(nil, &Enlist{
				ID: id, Step: 1, Branches: []EnlistBranch{{Service: "a", Generation: 1}}, Ops: []EnlistOp{{Now: true}},
				Foreign: []LockPart{{Shard: 1, Needs: had}},
			}),
			AppendLocked(nil, Locked{ID: id, Shard: 1, Request: 1, Token: 1}),
			AppendEnlist(nil, &Enlist{ID: id, Step: 2, Foreign: []LockPart{{Shard: 1, Needs: awaited}}}),
			AppendAbort(nil, AbortCmd{ID: id, Reason: reason.ClientRollback}))
		logs[1].apply(epochMs, atLockShard...)
		if got := logs[0].s.Get(id); got.Status != Aborting || got.Foreign[0].Granted {
			t.Fatalf("the transaction is %s, with the part %+v", got.Status, got.Foreign[0])
		}

		s := restoredFrom(t, backedUp(t, logs), secondIncarnation)[1]
		if got := s.HeldKeys(id, "", 9); !slices.Equal(got, []string{"a/had"}) {
			t.Errorf("the lock shard was captured %s: the claim holds %q, want only a/had", name, got)
		}
	}
}

// The lock's holder began after the backup captured its home shard, so the restore drops its claim and grants the lock
// to the waiter. The waiter must still get the flag Restored, because it was waiting for locks in the backup.
func TestWaiterThatARestoreGrantsIsMarked(t *testing.T) {
	logs := bootedShards(t, 2)
	waiter := beginOf(testID(2).WithHome(1, 2), []string{"a", "X", "a/k"})
	logs[1].apply(epochMs,
		AppendClaim(nil, &ClaimCmd{ID: testID(1).WithHome(0, 2), Request: 1, Whole: true, Needs: exclusive("a/k")}), AppendBegin(nil, waiter))

	got := restoredFrom(t, backedUp(t, logs), secondIncarnation)[1].Get(waiter.ID)
	if want := "preparing restored open"; outline(got) != want {
		t.Errorf("the waiter is %q, want %q", outline(got), want)
	}
}

// A rebuilt table may put an older transaction behind a younger one, which could close a cycle across the shards.
func TestRestoreWoundsAYoungerClaimButAbortsNothing(t *testing.T) {
	logs := bootedShards(t, 3)
	older := beginOf(testID(1).WithHome(0, 3), []string{"a", "b"})
	older.Foreign = []LockPart{{Shard: 1, Needs: exclusive("b/k")}, {Shard: 2, Needs: exclusive("a/k")}}
	logs[0].apply(epochMs, AppendBegin(nil, older))
	younger := testID(2).WithHome(1, 3)
	logs[1].apply(epochMs+1, AppendOpen(nil, &Open{ID: younger, TimeoutMs: 1000, IdleMs: 1000}),
		AppendEnlist(nil, &Enlist{ID: younger, Step: 1, Locks: exclusive("b/k"), Foreign: older.Foreign[1:]}),
		AppendLocked(nil, Locked{ID: younger, Shard: 2, Request: 1, Token: 1}))

	states := restoredFrom(t, backedUp(t, logs), secondIncarnation)
	if c := states[2].ForeignClaim(younger); c == nil || !c.YieldRequested {
		t.Errorf("the younger claim is %+v, want a wounded one", c)
	}
	if _, behind, _ := states[1].Waiting(older.ID, 9); !slices.Equal(behind, []txnid.ID{younger}) {
		t.Errorf("at the younger transaction's home, the older one waits for %v, want %s", behind, younger)
	}
}

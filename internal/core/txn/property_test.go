package txn

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// LastKind, CheckForgetting and CheckFinal are for any_log_test.go. That file must be outside this package, because its
// generator imports the package.
const LastKind = byte(lastKind)

// CheckForgetting checks that forgotten_below, the id below which participants may delete their records, never passes
// an id that is open or could still begin.
func CheckForgetting(s *State, services []string, nowMs uint64) error {
	for _, name := range services {
		if err := neededBelow(s, name); err != nil {
			return err
		}
	}
	return boundedByF(s, nowMs)
}

// CheckFinal checks that no decision in decided has changed, and adds the new decisions to that map.
func CheckFinal(s *State, decided map[txnid.ID]bool) error {
	for id, t := range s.txns {
		committed, known := decided[id]
		switch {
		case !t.Status.Decided() && known:
			return fmt.Errorf("%s was decided and is %s", id, t.Status)
		case !t.Status.Decided():
		case known && committed != (t.Abort == nil):
			return fmt.Errorf("%s changed its decision", id)
		default:
			decided[id] = t.Abort == nil
		}
	}
	return nil
}

// neededBelow checks that a service is not allowed to forget a transaction for which it may
// still be called.
func neededBelow(s *State, service string) error {
	f := s.ForgottenBelowAt(service)
	for _, id := range s.LiveIDs() {
		// A transaction with a check is exempt: it can add only messages, and ForgottenActions is the bound for messages.
		if t := s.Get(id); id.Less(f) && (t.Interactive && t.Status == Active && t.CheckBranch() < 0 || s.mayCall(id, service)) {
			return fmt.Errorf("%s may call %s, and is below its F %s", id, service, f)
		}
	}
	return nil
}

func boundedByF(s *State, nowMs uint64) error {
	f := s.ForgottenBelow()
	for _, id := range s.LiveIDs() {
		if id.Less(f) {
			return fmt.Errorf("%s is open and below F %s", id, f)
		}
	}
	if f.IsZero() {
		return nil
	}
	if txnid.Floor(s.Watermark() + 1).Less(f) {
		return fmt.Errorf("an id below F %s could begin: W is %d", f, s.Watermark())
	}
	if s.Level() < LevelClocks && s.Watermark() > nowMs-WatermarkLagMs {
		return fmt.Errorf("W %d is less than %d ms behind %d", s.Watermark(), WatermarkLagMs, nowMs)
	}
	if s.timestampExpired(s.IDTimeMs(nowMs)) {
		return fmt.Errorf("new ids are made of %d, which are expired: W is %d, beyond it %v", s.IDTimeMs(nowMs), s.Watermark(), s.expiredAbove)
	}
	return nil
}

// The ids of ended transactions must not accumulate in the heaps. That must hold while one transaction stays in doubt,
// and on a follower, which never computes forgotten_below.
func TestEndedTransactionsLeaveNothing(t *testing.T) {
	s := benchState(t)
	const n = 10_000
	var effects []Effect
	apply := func(commands ...[]byte) {
		entry := entryOf(commands...)
		effects = effects[:0]
		if err := s.Apply(s.Applied()+1, 1, entry, &effects); err != nil {
			t.Fatal(err)
		}
	}
	apply(AppendBegin(nil, transferOf(0)))
	for i := 1; i < n; i++ {
		id := benchID(i)
		apply(AppendBegin(nil, transferOf(i)), AppendAbort(nil, AbortCmd{ID: id, Reason: reason.Timeout}),
			AppendAck(nil, Ack{ID: id, Branch: 0, Status: BranchDone}), AppendAck(nil, Ack{ID: id, Branch: 1, Status: BranchDone}))
	}
	if s.Live() != 1 || len(s.LiveIDs()) != 1 || s.LiveIDs()[0] != benchID(0) {
		t.Fatalf("%d live: %v", s.Live(), s.LiveIDs())
	}
	if kept := len(s.liveHeap); kept > 2048 {
		t.Fatalf("%d ids are kept for one open transaction", kept)
	}
}

// Raising the level applies the new locking rule to existing waiters. An unknown level halts
// the replica.
func TestRaisedLogLevelAppliesToExistingWaiters(t *testing.T) {
	s := New(0, 1)
	var effects []Effect
	needs := lock.Normalize([]lock.Need{{Key: "a/k", Mode: lock.X}})
	for i, commands := range [][][]byte{
		{AppendOpen(nil, &Open{ID: testID(1), TimeoutMs: 1000}), AppendOpen(nil, &Open{ID: testID(2), TimeoutMs: 1000})},
		{AppendEnlist(nil, &Enlist{ID: testID(2), Step: 1, Locks: needs}), AppendEnlist(nil, &Enlist{ID: testID(1), Step: 1, Locks: needs})},
	} {
		if err := s.Apply(uint64(i+1), 1, entryOf(commands...), &effects); err != nil {
			t.Fatal(err)
		}
	}
	if older := s.Get(testID(1)); !older.StepPending || s.Level() != 0 {
		t.Fatalf("before: %s", s)
	}
	if err := s.Apply(3, 1, entryOf(AppendLevel(nil, Level)), &effects); err != nil {
		t.Fatal(err)
	}
	older, younger := s.Get(testID(1)), s.Get(testID(2))
	if older.StepPending || younger.Abort == nil || younger.Abort.Reason != reason.Wounded || s.Level() != Level {
		t.Errorf("after: %s", s)
	}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
	if err := s.Apply(4, 1, entryOf(AppendLevel(nil, Level+1)), &effects); err == nil {
		t.Error("a level that this version does not know was applied")
	}
}

// Steps cannot grow a transaction without bound.
func TestStepsAreLimitedInNumberBytesAndLocks(t *testing.T) {
	st := New(0, 1)
	index := uint64(0)
	apply := func(commands ...func([]byte) []byte) (last *Effect) {
		entry := make([]byte, HeaderBytes)
		PutHeader(entry, 1, epochMs)
		for _, c := range commands {
			entry = c(entry)
		}
		var effects []Effect
		index++
		if err := st.Apply(index, 1, entry, &effects); err != nil {
			t.Fatal(err)
		}
		for i := range effects {
			if k := effects[i].Kind; k == EffectStepTaken || k == EffectStepRejected {
				last = &effects[i]
			}
		}
		return last
	}
	id, step := testID(1), uint32(0)
	enlist := func(payload int, keys int) reason.Code {
		step++
		c := &Enlist{ID: id, Step: step, Branches: []EnlistBranch{{Service: "a", Generation: 1}}, Ops: []EnlistOp{{Payload: make([]byte, payload)}}}
		var needs []lock.Need
		for k := range keys {
			needs = append(needs, lock.Need{Key: fmt.Sprintf("a/%d-%d", step, k), Mode: lock.X})
		}
		c.Locks = lock.Normalize(needs)
		e := apply(func(b []byte) []byte { return AppendEnlist(b, c) })
		if step%1000 == 1 { // this scans the whole state
			if err := st.Check(); err != nil {
				t.Fatal(err)
			}
		}
		return e.Reason
	}
	begin := func(n int) {
		id, step = testID(n), 0
		apply(func(b []byte) []byte { return AppendOpen(b, &Open{ID: id, TimeoutMs: 1, IdleMs: 1}) })
	}
	begin(1)
	for range 16 {
		if why := enlist(1<<20, 0); why != "" {
			t.Fatalf("step %d: %s", step, why)
		}
	}
	if why := enlist(1, 0); why != reason.RequestTooLarge {
		t.Errorf("beyond %d bytes: %q", MaxStepBytes, why)
	}
	begin(2)
	for range 4 {
		if why := enlist(1, 16_000); why != "" {
			t.Fatalf("step %d: %s", step, why)
		}
	}
	if why := enlist(1, 16_000); why != reason.TooManyKeys {
		t.Errorf("beyond %d locks: %q", MaxNeeds, why)
	}
	restored, err := Restore(0, 1, snapshotOf(st))
	if err != nil || restored.Hash() != st.Hash() {
		t.Fatal(err)
	}
	st = restored // the same limits apply after a restore
	if why := enlist(1, 16_000); why != reason.TooManyKeys {
		t.Errorf("beyond %d locks, restored: %q", MaxNeeds, why)
	}
	id, step = testID(1), 100
	if why := enlist(1, 0); why != reason.RequestTooLarge {
		t.Errorf("beyond %d bytes, restored: %q", MaxStepBytes, why)
	}
	begin(3)
	for range MaxSteps {
		if why := enlist(0, 0); why != "" {
			t.Fatalf("step %d: %s", step, why)
		}
	}
	if why := enlist(0, 0); why != reason.TooManySteps {
		t.Errorf("beyond %d steps: %q", MaxSteps, why)
	}
}

// Every reachable state must be restorable from its snapshot.
func TestSnapshotWithLocksAtManyServicesIsRestorable(t *testing.T) {
	s := New(0, 2)
	id := txnid.New(1_750_000_000_000, [10]byte{1}).WithHome(0, 2)
	var needs []lock.Need
	for i := range MaxBranches + 1 {
		needs = append(needs, lock.Need{Key: fmt.Sprintf("s%05d", i), Mode: lock.S})
	}
	entry := make([]byte, HeaderBytes)
	entry = AppendLevel(entry, Level)
	entry = AppendOpen(entry, &Open{ID: id, TimeoutMs: 1000, IdleMs: 1000})
	entry = AppendEnlist(entry, &Enlist{ID: id, Step: 1, Foreign: []LockPart{{Shard: 1, Needs: needs}}})
	PutHeader(entry, 1, 1_750_000_000_000)
	var eff []Effect
	if err := s.Apply(1, 1, entry, &eff); err != nil {
		t.Fatal(err)
	}
	if s.Get(id).ForeignAt(1) == nil {
		t.Fatalf("%+v", eff)
	}
	var snapshot []byte
	if err := s.Capture().Write(func(b []byte) error { snapshot = append(snapshot, b...); return nil }); err != nil {
		t.Fatal(err)
	}
	if _, err := Restore(0, 2, snapshot); err != nil {
		t.Errorf("restore: %v", err)
	}
}

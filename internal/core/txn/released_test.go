package txn

import (
	"bytes"
	"os"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// level7State has every record of actions and owners, and a saga whose last action starts earlier at
// level 7 than it does from level 8 on.
func level7State(t testing.TB) *State {
	act := func(inOrder bool) BeginBranch {
		return BeginBranch{Service: "saga", Generation: 9, Ops: [][]byte{[]byte("1")}, Action: &Action{Name: "act", Kind: Undoable, InOrder: inOrder}}
	}
	saga := &Begin{ID: testID(95), TimeoutMs: 1000, Branches: []BeginBranch{act(true), act(false), act(true)}}
	return withEntry(t, busyState(t), slices.Concat(actionsOfEach(), ownedOfEach(), [][]byte{AppendBegin(nil, saga), AppendActed(nil, &Acted{ID: saga.ID, Branch: 1})})...)
}

// During an upgrade, replicas of two releases compare the hashes of their snapshots, so the bytes must be identical.
// The golden file was written by commit 7057185.
func TestLevel7IsAppliedAsReleased(t *testing.T) {
	released, err := os.ReadFile("testdata/golden/snapshot-v9.bin")
	if err != nil {
		t.Fatal(err)
	}
	s := level7State(t)
	if !bytes.Equal(snapshotOf(s), released) || s.Get(testID(95)).Branches[2].Action.Progress != Started {
		t.Errorf("state differs from the released snapshot:\n%s", s)
	}
	if s, err = Restore(0, 1, released); err != nil || !bytes.Equal(snapshotOf(s), released) {
		t.Errorf("the released snapshot does not round-trip: %v", err)
	}
}

// level9State has every record of order queues and instances, and transactions whose keys later levels record.
func level9State(t testing.TB) *State {
	locked := &Begin{ID: testID(7).WithHome(0, 2), TimeoutMs: 1000, Branches: []BeginBranch{publish(localKey)}, Locks: lock.Normalize([]lock.Need{{Key: "bus/a", Mode: lock.X}})}
	instance := &Service{Name: "bus", Instance: "one", Actions: []ServiceAction{{Name: "publish", DoURL: "http://one/do"}}}
	return withEntry(t, New(0, 2), append(level9OfEach(), AppendBegin(nil, locked), AppendPutService(nil, instance))...)
}

// level11State has commuting operations, an idempotency key and a broker.
func level11State(t testing.TB) *State {
	bus := &Service{Name: "bus", Broker: "old", Actions: []ServiceAction{{Name: "publish", DoURL: "http://one/do"}}}
	keyed := append(AppendKeyed(nil, testID(3), "shop", "order/4711"), openCommand(testID(3))...)
	return withEntry(t, New(0, 1), append(level11OfEach(), keyed, AppendPutService(nil, bus), AppendAcceptBroker(nil, "bus", "new"))...)
}

// level12State has local commits before and after their READY and their check, and a service with lost commits.
func level12State(t testing.TB) *State {
	s := withEntry(t, New(0, 1), append(level12OfEach(), AppendPutService(nil, &Service{Name: "shop"}))...)
	generation := s.Service("shop").Generation
	begin := func(id txnid.ID) []byte {
		return AppendBegin(nil, &Begin{ID: id, TimeoutMs: 1000, LocalIdleMs: 500, Branches: []BeginBranch{
			{Service: "shop", Generation: generation, Ops: [][]byte{{'1'}}},
			{Service: "shop", Generation: generation, Ops: [][]byte{{'2'}}, Action: &Action{Name: "check", Kind: Check}},
		}})
	}
	lost := &Compared{Service: "shop", Generation: generation, Run: NoRun, Caveat: "why", Lost: []txnid.ID{testID(9)}, Aborted: true}
	s = withEntry(t, s, begin(testID(1)), begin(testID(2)), begin(testID(3)), AppendCompared(nil, lost),
		AppendReady(nil, testID(2), nil), AppendReady(nil, testID(3), []uint32{0}), AppendChecked(nil, testID(3), LocalCommitted))
	if !s.Get(testID(2)).Ready() || !s.Get(testID(3)).Status.Decided() || !s.Service("shop").Verification.IsAborted(testID(9)) {
		t.Fatalf("a record was ignored:\n%s", s)
	}
	return s
}

// level13State has the code of a refusal, and the zones of a member and an instance.
func level13State(t testing.TB) *State {
	refused := AbortCmd{
		ID: testID(1), Reason: reason.VotedNo, Message: "none left", Service: "bank", Detail: refusal.Detail{Code: "sold_out"},
	}
	s := withEntry(t, New(0, 1), append(level13OfEach(), openCommand(refused.ID), AppendAbort(nil, refused))...)
	if s.Get(refused.ID).Abort.Code != refused.Code {
		t.Fatalf("a record was ignored:\n%s", s)
	}
	return s
}

// level14State has the position of a refusal, the extent of a restored backup, and a local commit that the backup lacks.
func level14State(t testing.TB) *State {
	s := level12State(t) // has the service shop, and the local commits 1 to 3
	refused := AbortCmd{
		ID: testID(4), Reason: reason.VotedNo, Message: "none left", Service: "shop", Detail: refusal.Detail{Code: "sold_out", Position: 2},
	}
	generation := s.Service("shop").Generation
	lacked := &Compared{Service: "shop", Generation: generation, Run: NoRun, Lost: []txnid.ID{testID(8)}, Aborted: true, Unknown: true}
	s = withEntry(t, s, append(level14OfEach(), openCommand(refused.ID), AppendAbort(nil, refused), AppendCompared(nil, lacked))...)
	s.backupExtents = Extents{{ThroughMs: testID(0).UnixMs(), Known: s.extent().Known}}
	if s.Get(refused.ID).Abort.Position != refused.Position || !s.Service("shop").Verification.IsUnknown(testID(8)) {
		t.Fatalf("a record was ignored:\n%s", s)
	}
	return s
}

// level15State has instances with rules for their responses.
func level15State(t testing.TB) *State {
	s := withEntry(t, level14State(t), level15OfEach()...)
	if !s.Service("bank").FindInstance("a").RequireOutcome {
		t.Fatalf("a record was ignored:\n%s", s)
	}
	return s
}

// level16State has a local commit with a late ticket, the types of a gRPC action, and a declared rate.
func level16State(t testing.TB) *State {
	s := withEntry(t, New(0, 1), orderLaterOfEach()...)
	s = withEntry(t, s, append(schemaOfEach(), rateOfEach()...)...)
	bank := s.Service("bank")
	if s.Get(testID(1)).Ticket == 0 || bank.Action("book").Descriptors == "" || bank.CallsPerSecond == 0 {
		t.Fatalf("a record was ignored:\n%s", s)
	}
	return s
}

// level17State is one of the two shards after a growth with locks, waiters and queues. It has followed a watermark since.
func level17State(t *testing.T, shard int) *State {
	s := grownFrom(t, busySingle(t), 2)[shard]
	applyInTerm(t, s, 2, s.NowMs(), AppendForget(nil, Forget{WatermarkMs: s.NowMs()}))
	return s
}

// level18State has a service with three lock partitions that has gained its first operation. Level 18 has no snapshot
// format of its own.
func level18State(t *testing.T) *State {
	old := mailer("old")
	old.Partitions = 3
	return withEntry(t, New(0, 3), AppendLevel(nil, LevelFirstOperation), putOf(old),
		putOf(omittingPartitions(preparingMailer("new", sdkCapabilities))), putOf(omittingPartitions(mailer("other"))))
}

// level19State has operations that have run early, messages in runs, a partition depth, a header as a key, and a key period.
func level19State(t *testing.T) *State {
	keyed := append(AppendHeaderKeyed(nil, testID(3), "shop", "order/4711"), openCommand(testID(3))...)
	s := withEntry(t, New(0, 1), slices.Concat(level19OfEach(), runsOfEach(),
		[][]byte{putOf(withDepth(mailer("a"), 2)), keyed, AppendKeyPeriod(nil, 60_000)})...)
	if s.Get(testID(1)).Branches[0].Early() == nil || !s.Get(testID(7)).Branches[0].Action.InRuns || s.KeyHolder("shop", "order/4711") == nil {
		t.Fatalf("a record was ignored:\n%s", s)
	}
	return s
}

// level20State has a transaction from below the level, one with results, an instance with joint commits, and a declared rate's
// audit entry.
func level20State(t *testing.T) *State {
	results := ResultsOf([]BranchResults{{Values: [][]byte{[]byte(`"seat"`)}}})
	s := withEntry(t, level19State(t), AppendLevel(nil, LevelResults), bankAt("a", withJointCommits),
		openCommand(testID(20)), stepAt(testID(20), 1, false), AppendResults(nil, testID(20), results),
		AppendAudit(nil, &Audit{Action: AuditDeclareRate, Subject: "bank"}))
	if s.Get(testID(1)).KeepsResults || s.Get(testID(20)).Results != results || !s.Service("bank").JointCommits {
		t.Fatalf("a record was ignored:\n%s", s)
	}
	return s
}

func TestLaterLevelsAreAppliedAsReleased(t *testing.T) {
	for _, release := range []struct {
		commit, file string // a golden file, and the git commit whose code wrote it
		state        *State
	}{
		{"02e09d7", "snapshot-v11.bin", level9State(t)},
		{"d9ccf9b", "snapshot-v12.bin", level10State(t)},
		{"386d762", "snapshot-v13.bin", level11State(t)},
		{"8260a213", "snapshot-v14.bin", level12State(t)},
		{"693effde", "snapshot-v15.bin", level13State(t)},
		{"57de110f", "snapshot-v16.bin", level14State(t)},
		{"292c6129", "snapshot-v17.bin", level15State(t)},
		{"776d22f6", "snapshot-v18.bin", level16State(t)},
		{"1a63d8cc", "snapshot-v19.bin", level17State(t, 0)},
		{"1a63d8cc", "snapshot-v19-shard1.bin", level17State(t, 1)},
		{"83f90bc3", "snapshot-v19-level18.bin", level18State(t)},
		{"122d8cf3", "snapshot-v20.bin", level19State(t)},
		{"725f5807", "snapshot-v21.bin", level20State(t)},
	} {
		t.Run(release.commit, func(t *testing.T) {
			released, err := os.ReadFile("testdata/golden/" + release.file)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(snapshotOf(release.state), released) {
				t.Errorf("state differs from the released snapshot:\n%s", release.state)
			}
			if s, err := Restore(release.state.shard, release.state.shards, released); err != nil || !bytes.Equal(snapshotOf(s), released) {
				t.Errorf("the released snapshot does not round-trip: %v", err)
			}
		})
	}
}

package txn

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func growTo(shards uint32) Grow {
	return Grow{Shards: shards, Voters: []string{"n1", "n2"}, MaxCopyBytes: math.MaxUint64, By: "ops", Reason: "busy"}
}

func level17OfEach() [][]byte {
	return [][]byte{AppendLevel(nil, LevelGrow), AppendForget(nil, Forget{WatermarkMs: epochMs}), AppendGrow(nil, growTo(2))}
}

// idleSingle returns a single shard that has forgotten one transaction, and has removed the service "gone".
func idleSingle(t testing.TB) *State {
	return withEntry(t, New(0, 1), AppendBoot(nil, Boot{Shards: 1}), AppendLead(nil, Lead{}), AppendLevel(nil, LevelGrow),
		AppendPutService(nil, &Service{Name: "a"}),
		AppendPutService(nil, &Service{Name: "gone"}), AppendDrainService(nil, "gone"), AppendRemoveService(nil, "gone"),
		AppendAbort(nil, AbortCmd{ID: testID(1), Reason: reason.Timeout}), AppendForget(nil, Forget{Count: 1}))
}

// busySingle adds the holder of a key, two waiters, and ordered messages. Their homes alternate between two shards.
func busySingle(t testing.TB) *State {
	id := func(n int) txnid.ID { return testID(n).WithHome(uint32(n%2), 2) }
	return withEntry(t, idleSingle(t),
		AppendBegin(nil, beginOf(id(2), []string{"a", "X", "a/k"})), AppendBegin(nil, beginOf(id(3), []string{"a", "X", "a/j", "X", "a/k"})),
		openCommand(id(4)), stepAt(id(4), 1, false, exclusive("a/l")...), stepAt(id(4), 2, false, exclusive("a/k")...),
		AppendBegin(nil, &Begin{ID: id(5), TimeoutMs: 1000, Branches: []BeginBranch{publish(localKey), publish(foreignKey)}}),
		AppendTicket(nil, id(5), 0), AppendCommit(nil, Commit{ID: id(5), Enlisted: 2, Yes: []uint32{0, 1}}))
}

// grownFrom applies a GROW to s, and loads its seeds.
func grownFrom(t testing.TB, s *State, shards uint32) (states []*State) {
	t.Helper()
	for _, seed := range withEntry(t, s, AppendGrow(nil, growTo(shards))).TakeSeeds().States {
		states = append(states, loaded(t, seed, shards))
	}
	return states
}

func applyInTerm(t *testing.T, s *State, term, wallMs uint64, commands ...[]byte) {
	t.Helper()
	entry := entryOf(commands...)
	PutHeader(entry, term, wallMs)
	if err := s.Apply(s.Applied()+1, term, entry, new([]Effect)); err != nil {
		t.Fatal(err)
	}
}

func TestGrowCutsAtTheEndOfItsEntry(t *testing.T) {
	s := withEntry(t, busySingle(t), AppendVerify(nil))
	verified, registry, service := s.LastVerify(), s.RegistryVersion(), s.Service("a")
	seeds := withEntry(t, s, AppendGrow(nil, growTo(2)), openCommand(testID(8))).TakeSeeds()
	if want := (Cut{Index: s.Applied(), Term: 1, Inherited: 1}); seeds.Cut != want || s.Cut() != want || s.TakeSeeds() != nil {
		t.Errorf("cut %+v, want %+v, and the seeds only once", seeds.Cut, want)
	}
	if s.Hash() != seeds.States[0].Hash() || s.Get(testID(8)) == nil {
		t.Errorf("shard 0 is not its seed, or lacks the rest of the entry:\n%s", s)
	}
	if s.LastVerify() != verified || s.RegistryVersion() != registry || s.Service("a") != service {
		t.Error("the replica lost its local state")
	}
	want := Audit{Action: AuditGrow, Detail: "from 1 to 2 shards", By: "ops", Reason: "busy"}
	if trail := s.AuditTrail(); len(trail) != 1 || trail[0].Audit != want {
		t.Errorf("the audit trail lacks %+v:\n%s", want, s)
	}
	if withEntry(t, s, openCommand(testID(9))).Get(testID(9)) != nil {
		t.Error("an entry that was planned for one shard took effect")
	}
	if applyInTerm(t, s, 2, s.NowMs(), openCommand(testID(9))); s.Get(testID(9)) == nil {
		t.Error("an entry of the next term was ignored")
	}
}

func TestRejectedGrowChangesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		cause  string // empty for INVALID_FIELD
		change func(*State, *Grow)
	}{
		"one shard":       {"", func(_ *State, g *Grow) { g.Shards = 1 }},
		"too many shards": {"", func(_ *State, g *Grow) { g.Shards = MaxGrownShards + 1 }},
		"second growth":   {"shards", func(s *State, _ *Grow) { grownFrom(t, s, 3) }},
		"paused":          {"held", func(s *State, _ *Grow) { s.paused = true }},
		"no voters":       {"membership", func(_ *State, g *Grow) { g.Voters = nil }},
		"repeated voter":  {"membership", func(_ *State, g *Grow) { g.Voters = []string{"n1", "n1"} }},
		"too many voters": {"membership", func(_ *State, g *Grow) { g.Voters = strings.Fields("a b c d e f g h") }},
		"new member":      {"membership", func(s *State, _ *Grow) { withEntry(t, s, AppendPutMember(nil, &Member{ID: "n3", Name: "n3"})) }},
		"new placement": {"membership", func(s *State, g *Grow) {
			g.MembersVersion = withEntry(t, s, AppendPutMember(nil, &Member{ID: "n3", Name: "n3"})).MembersVersion()
			withEntry(t, s, AppendPlace(nil, Place{Voters: []string{"n3"}}))
		}},
		"new locks": {"memory", func(s *State, g *Grow) {
			g.MaxCopyBytes = s.GrowthCopyBytes(g.Shards)
			withEntry(t, s, AppendBegin(nil, beginOf(testID(8), []string{"a", "X", "a/z"})))
		}},
	} {
		s, grow := busySingle(t), growTo(2)
		c.change(s, &grow)
		code := reason.CannotGrow
		if c.cause == "" {
			code = reason.InvalidField
		}
		if err := s.CheckGrow(grow); err == nil || err.Code != code || err.Details["cause"] != c.cause || err.Hint == "" {
			t.Errorf("%s: %+v, want %s with the cause %q and a hint", name, err, code, c.cause)
		}
		twin := loaded(t, s.Capture(), s.Shards())
		applyInTerm(t, twin, 2, s.NowMs())
		applyInTerm(t, s, 2, s.NowMs(), AppendGrow(nil, grow))
		if s.Hash() != twin.Hash() || s.TakeSeeds() != nil {
			t.Errorf("%s: the state changed:\n%s", name, s)
		}
	}
}

// The size decides what a GROW does, so it is part of the log's format.
func TestGrowthCopyBytesArePinned(t *testing.T) {
	// Three claims have 2, 3 and 3 locks. Three of those are on "a", and five on keys of three bytes.
	const services, claims, locks, keyBytes = 3, 3, 8, 3 + 5*3
	if got, want := busySingle(t).GrowthCopyBytes(6), uint64(5*(services*192+claims*640+locks*256+keyBytes*4)); got != want {
		t.Errorf("%d bytes, want %d", got, want)
	}
}

func TestSagaAndHazardContinueAtTheirNewHome(t *testing.T) {
	saga, hazard := testID(2).WithHome(1, 2), testID(3).WithHome(1, 2)
	step := BeginBranch{Service: "a", Generation: 1, Ops: [][]byte{{'1'}}, Action: &Action{Name: "book", Kind: Undoable, InOrder: true}}
	s := grownFrom(t, withEntry(t, idleSingle(t),
		AppendBegin(nil, &Begin{ID: saga, TimeoutMs: 1000, Branches: []BeginBranch{step, step}}),
		AppendActed(nil, &Acted{ID: saga, Result: []byte("booking 7")}),
		AppendBegin(nil, beginOf(hazard, []string{"a"})), AppendCommit(nil, Commit{ID: hazard, Enlisted: 1, Yes: []uint32{0}}),
		AppendAck(nil, Ack{ID: hazard, Status: BranchHazardUnknown})), 2)[1]

	applyInTerm(t, s, 2, s.NowMs(), AppendAbort(nil, AbortCmd{ID: saga, Reason: reason.Timeout}), AppendForget(nil, Forget{Count: 2}))
	if b := s.Get(saga).Branches[0]; b.Status != BranchFinishing || string(b.Action.Result) != "booking 7" || s.Hazards() != 1 {
		t.Fatalf("want an undo with the action's result, and a listed hazard:\n%s", s)
	}
	applyInTerm(t, s, 2, s.NowMs(), AppendAck(nil, Ack{ID: saga, Branch: 1, Status: BranchDone}),
		AppendAck(nil, Ack{ID: saga, Status: BranchDone}), AppendResolve(nil, hazard, "checked"))
	if err := s.Check(); err != nil || s.sagas.len() != 1 || s.UndoBytes() != 0 || s.Hazards() != 0 {
		t.Errorf("want an ended saga, and no hazard: %v\n%s", err, s)
	}
}

func TestNewShardsRejectRemovedServices(t *testing.T) {
	for _, s := range grownFrom(t, idleSingle(t), 2) {
		if s.BranchRejection("gone", 2) == "" || s.BranchRejection("a", 1) != "" || s.BranchRejection("gone", 3) != "" {
			t.Errorf("shard %d must reject generation 2, and accept 1 and 3", s.shard)
		}
	}
}

func TestDryRunReportsTheSizesOfTheSeeds(t *testing.T) {
	s := busySingle(t)
	before := s.Hash()
	sizes, err := s.Capture().TryGrow(3)
	if err != nil || s.Hash() != before || sizes.CopyBytes != s.GrowthCopyBytes(3) {
		t.Fatalf("%+v, %v", sizes, err)
	}
	var memory int64
	for shard, part := range grownFrom(t, s, 3) {
		part.trail = nil // a dry run has no audit entry
		memory += part.Memory().Unfinished() + part.Memory().Retained
		if want := int64(len(snapshotOf(part))); sizes.SeedBytes[shard] != want {
			t.Errorf("shard %d: %d bytes, want %d", shard, sizes.SeedBytes[shard], want)
		}
	}
	if sizes.MemoryBytes != memory {
		t.Errorf("%d bytes of memory, want %d", sizes.MemoryBytes, memory)
	}
	if _, err := s.Capture().TryGrow(4); err == nil {
		t.Error("the dry run of a second growth succeeded")
	}
}

func TestDryRunFindsASeedThatCannotBeDecoded(t *testing.T) {
	s := busySingle(t)
	s.Get(s.OutboxIDs()[0]).Labels = "\x7f"
	s.chargeAll()
	if _, err := s.Capture().TryGrow(2); !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), "shard 1") {
		t.Errorf("got %v, want a format error of shard 1", err)
	}
}

func TestRestoreKeepsTheGrowthOnlyWithItsShards(t *testing.T) {
	grown := captureAll(grownFrom(t, idleSingle(t), 3))
	for name, c := range map[string]struct {
		backup       [][]byte
		option, want uint32
		grown        bool
	}{
		"earlier backup": {[][]byte{snapshotOf(idleSingle(t))}, 0, 1, false},
		"later backup":   {grown, 0, 3, true},
		"same number":    {grown, 3, 3, true},
		"other number":   {grown, 2, 2, false},
		"one shard":      {grown, 1, 1, false},
	} {
		snapshots, err := RestoreSnapshots(RestoreOptions{Incarnation: 1, Shards: c.option}, c.backup...)
		states, loadErr := restoreAll(snapshots)
		if err != nil || loadErr != nil || len(states) != int(c.want) {
			t.Fatalf("%s: %d shards, %v, %v", name, len(states), err, loadErr)
		}
		for _, s := range states {
			id := testID(9).WithHome(s.shard, s.shards)
			withEntry(t, s, AppendLead(nil, Lead{}), openCommand(id)) // in the term of the GROW
			if s.Grown() != c.grown || s.Cut() != (Cut{}) || s.Get(id) == nil {
				t.Errorf("%s:\n%s", name, s)
			}
		}
	}
}

func TestSalvageSkipsAnUnprovenGrow(t *testing.T) {
	s := busySingle(t)
	tail := []LogEntry{{s.Applied() + 1, 1, entryOf(AppendGrow(nil, growTo(2)))}, {s.Applied() + 2, 1, entryOf(openCommand(testID(9)))}}
	if err := Reconcile([]*State{s}, [][]LogEntry{tail}); err != nil || s.Shards() != 1 || s.Get(testID(9)) == nil {
		t.Errorf("%v:\n%s", err, s)
	}
}

func TestFollowedWatermarkSparesNewIDs(t *testing.T) {
	const now, hour = epochMs + 60_000, 3_600_000
	inherited := testID(1).UnixMs()
	for name, c := range map[string]struct {
		prepare      func(*State)
		target, want uint64
	}{
		"in the past":      {func(*State) {}, now - 20_000, now - 20_000},
		"lower":            {func(*State) {}, inherited - 1, inherited},
		"too recent":       {func(*State) {}, now, now - WatermarkLagMs},
		"largest number":   {func(*State) {}, math.MaxUint64, now - WatermarkLagMs},
		"not grown":        {func(s *State) { s.grown = false }, now - 20_000, inherited},
		"within a span":    {func(s *State) { s.expiredAbove = []span{{now - 21_000, now - 19_000}} }, now - 20_000, now - 19_000},
		"of a fast clock":  {func(s *State) { s.nowMs = now + 2*hour }, now + hour, now - WatermarkLagMs},
		"ids use log time": {func(s *State) { s.nowMs, s.watermark = now+2*hour, now }, now + hour, now + hour},
	} {
		s := grownFrom(t, busySingle(t), 2)[1]
		applyInTerm(t, s, 2, now, AppendAbort(nil, AbortCmd{ID: testID(7).WithHome(1, 2)}))
		c.prepare(s)
		applyInTerm(t, s, 2, now, AppendForget(nil, Forget{WatermarkMs: c.target}))
		if s.Watermark() != c.want || len(s.expiredAbove) > 0 || s.Done() != 1 {
			t.Errorf("%s: want the watermark %d, no span, and the outcome retained:\n%s", name, c.want, s)
		}
	}
}

func TestLevel17IsDescribed(t *testing.T) {
	want := []string{"LEVEL 17", fmt.Sprint("FORGET 0, ended before 0, watermark ", uint64(epochMs)), "GROW to 2 shards at n1, n2 by ops"}
	if got, err := Describe(entryOf(level17OfEach()...)); err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}

// All commits pause while a GROW is applied. Two shards are the slowest case, because shard 0 keeps the most.
func BenchmarkGrow(b *testing.B) {
	full := withEntry(b, benchState(b), AppendLevel(nil, LevelGrow))
	applyAll(b, full, 100_000, func(dst []byte, i int) []byte {
		c := transferOf(i)
		c.ID = c.ID.WithHome(uint32(i%2), 2)
		return AppendCommit(AppendBegin(dst, c), Commit{ID: c.ID, Enlisted: 2, ReadOnly: []uint32{0, 1}})
	})
	b.Run("apply", func(b *testing.B) {
		for b.Loop() {
			s := *full
			withEntry(b, &s, AppendGrow(nil, growTo(2)))
		}
	})
	b.Run("dry run", func(b *testing.B) {
		for b.Loop() {
			if _, err := full.Capture().TryGrow(2); err != nil {
				b.Fatal(err)
			}
		}
	})
}

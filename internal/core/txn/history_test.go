package txn

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

var orderLabels = map[string]string{"order": "4711", "shop": "zürich"}

func labeled(labels map[string]string, command []byte) []byte {
	return append(AppendLabeled(nil, LabelsOf(labels)), command...)
}

func openCommand(id txnid.ID) []byte {
	return AppendOpen(nil, &Open{ID: id, TimeoutMs: 1000, IdleMs: 1000})
}

// stepAt returns a step with one operation at the service "db".
func stepAt(id txnid.ID, number uint32, own bool, locks ...lock.Need) []byte {
	return AppendEnlist(nil, &Enlist{ID: id, Step: number, Branches: []EnlistBranch{{Service: "db", Generation: 9, Own: own}}, Ops: []EnlistOp{{}}, Locks: lock.Normalize(locks)})
}

func level10OfEach() [][]byte {
	return [][]byte{
		AppendLevel(nil, LevelHistory),
		AppendPutService(nil, &Service{Name: "db", CommitURL: "http://a/commit", VoteURL: "http://a/vote", Instance: "a"}),
		AppendPutService(nil, &Service{Name: "db", CommitURL: "http://b/commit", BatchURL: "http://b/batch", Instance: "b"}),
		labeled(orderLabels, openCommand(testID(1))),
		append(AppendOwned(nil, "shop"), labeled(orderLabels, openCommand(testID(2)))...),
		stepAt(testID(1), 1, true, lock.Need{Key: "db/orders/1", Mode: lock.X}),
	}
}

func level10State(t *testing.T) *State {
	t.Helper()
	return withEntry(t, New(0, 1), level10OfEach()...)
}

func applyCommands(t *testing.T, s *State, commands ...[]byte) (effects []Effect) {
	t.Helper()
	if err := s.Apply(s.Applied()+1, 1, entryOf(commands...), &effects); err != nil {
		t.Fatal(err)
	}
	return effects
}

func TestLogLevel10StateSurvivesSnapshots(t *testing.T) {
	seen := map[kind]bool{}
	for _, c := range level10OfEach() {
		seen[kind(c[0])] = true
		if lines, err := Describe(entryOf(c)); err != nil || len(lines) != 1 {
			t.Errorf("%q: %v", lines, err)
		}
	}
	for k := kindLabeled; k < kindBeginCommuting; k++ {
		if !seen[k] {
			t.Errorf("no record of kind %d", k)
		}
	}
	s := level10State(t)
	got, err := Restore(0, 1, snapshotOf(s))
	if err != nil || !bytes.Equal(snapshotOf(got), snapshotOf(s)) {
		t.Fatalf("restored differently: %v", err)
	}
	first, second := got.Get(testID(1)), got.Get(testID(2))
	if !maps.Equal(maps.Collect(first.Labels.All()), orderLabels) || second.Labels != first.Labels || second.Owner != "shop" {
		t.Errorf("labels %q and %q, owner %q", first.Labels, second.Labels, second.Owner)
	}
	if !first.Branches[0].Own || describeKeys(first) != "db/orders/1 X" {
		t.Errorf("branch %+v, keys %s", first.Branches[0], describeKeys(first))
	}
	if db := got.Service("db"); db.FindInstance("a").VoteURL != "http://a/vote" || db.FindInstance("b").BatchURL != "http://b/batch" || db.FindInstance("a").BatchURL != "" {
		t.Errorf("instances %+v and %+v", db.Instances[0], db.Instances[1])
	}
}

// An OWNED wrapper is valid from level 7 on, but the wrapped record must still be rejected if it needs a higher level
// than the log has.
func TestWrappedLabelsNeedTheirLevel(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelOrder))
	command := append(AppendOwned(nil, "shop"), labeled(orderLabels, openCommand(testID(1)))...)
	if err := s.Apply(2, 1, entryOf(command), new([]Effect)); !errors.Is(err, ErrFormat) {
		t.Errorf("got %v", err)
	}
}

func TestRepeatedOpenKeepsTheFirstLabels(t *testing.T) {
	s := level10State(t)
	applyCommands(t, s, labeled(map[string]string{"order": "other"}, openCommand(testID(1))))
	if got := maps.Collect(s.Get(testID(1)).Labels.All()); !maps.Equal(got, orderLabels) {
		t.Errorf("got %v", got)
	}
}

func TestInvalidLabelsHalt(t *testing.T) {
	many := map[string]string{}
	for i := range MaxLabels + 1 {
		many[fmt.Sprint(i)] = "x"
	}
	for _, labels := range []Labels{LabelsOf(many), LabelsOf(map[string]string{"a": strings.Repeat("x", MaxLabelBytes)}), "\x01a", "\x01a\x05x"} {
		s := level10State(t)
		command := append(AppendLabeled(nil, labels), openCommand(testID(3))...)
		if err := s.Apply(s.Applied()+1, 1, entryOf(command), new([]Effect)); !errors.Is(err, ErrFormat) || s.Get(testID(3)) != nil {
			t.Errorf("%.40q: %v", labels, err)
		}
	}
}

func describeKeys(t *Txn) string {
	var list []string
	for key, mode := range t.Keys.All() {
		list = append(list, key+" "+mode.String())
	}
	return strings.Join(list, ", ")
}

func TestLockedKeysAreRecordedUpToALimit(t *testing.T) {
	long := "db/" + strings.Repeat("k", 250)
	for _, c := range []struct {
		name    string
		steps   [][]lock.Need
		want    string
		omitted bool
	}{
		{"ancestors are left out", [][]lock.Need{{{Key: "db/a/1", Mode: lock.S}, {Key: "db/b", Mode: lock.U}}}, "db/a/1 S, db/b U", false},
		{"the whole service", [][]lock.Need{{{Key: "other", Mode: lock.X}}}, "other X", false},
		{"a read above a write", [][]lock.Need{{{Key: "db/a", Mode: lock.S}, {Key: "db/a/1", Mode: lock.X}}}, "db/a S, db/a/1 X", false},
		{"the stronger mode stays", [][]lock.Need{{{Key: "db/a", Mode: lock.S}}, {{Key: "db/a", Mode: lock.X}}, {{Key: "db/a", Mode: lock.U}}}, "db/a X", false},
		{"beyond the limit", [][]lock.Need{{{Key: long + "1", Mode: lock.X}, {Key: long + "2", Mode: lock.X}}, {{Key: long + "3", Mode: lock.X}}}, long + "1 X, " + long + "2 X", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, id := level10State(t), testID(2)
			for i, locks := range c.steps {
				applyCommands(t, s, stepAt(id, uint32(i+1), false, locks...))
			}
			applyCommands(t, s, AppendAbort(nil, AbortCmd{ID: id, Reason: reason.ClientRollback}))
			if got := s.Get(id); !got.Status.Ended() || describeKeys(got) != c.want || got.KeysOmitted != c.omitted {
				t.Errorf("%s with keys %s, omitted %v", got.Status, describeKeys(got), got.KeysOmitted)
			}
		})
	}
}

func TestOwnBranchIsAloneAtItsService(t *testing.T) {
	s := level10State(t)
	applyCommands(t, s, stepAt(testID(2), 1, false))
	for name, command := range map[string][]byte{
		"an operation after it": stepAt(testID(1), 2, false),
		"a second one":          stepAt(testID(1), 2, true),
		"after an operation":    stepAt(testID(2), 2, true),
	} {
		if e := applyCommands(t, s, command)[0]; e.Kind != EffectStepRejected || e.Reason != reason.OwnBranchExists {
			t.Errorf("%s: %+v", name, e)
		}
	}
	if e := applyCommands(t, s, stepAt(testID(1), 1, true))[0]; e.Kind != EffectStepRepeated {
		t.Errorf("a retry of its step: %+v", e)
	}
}

// The client gets the permit to prepare its own branch only when the step holds its locks. From then on the client may
// have prepared, so an abort must reach the branch.
func TestAbortReachesOwnBranchOnceGranted(t *testing.T) {
	s := level10State(t)
	applyCommands(t, s, stepAt(testID(2), 1, true, lock.Need{Key: "db/orders/1", Mode: lock.X}))
	for _, c := range []struct {
		id   txnid.ID
		want BranchStatus
	}{{testID(2), BranchNeverContacted}, {testID(1), BranchFinishing}} {
		applyCommands(t, s, AppendAbort(nil, AbortCmd{ID: c.id, Reason: reason.ClientRollback}))
		if got := s.Get(c.id).Branches[0].Status; got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestForgottenTransactionsGetSequenceNumbers(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendBoot(nil, Boot{Incarnation: 1, Shards: 1}), AppendLevel(nil, LevelOrder))
	const startMs = 1_000_000
	forget := func(offsetsMs ...uint64) (numbers []uint64) {
		var commands [][]byte
		for _, ms := range offsetsMs {
			commands = append(commands, AppendAbort(nil, AbortCmd{ID: txnid.New(startMs+ms, [10]byte{}), Reason: reason.ClientRollback}))
		}
		for _, e := range applyCommands(t, s, append(commands, AppendForget(nil, Forget{Count: 10}))...) {
			if e.Kind == EffectForgotten && e.Txn.ID == e.ID {
				numbers = append(numbers, e.Number)
			}
		}
		return numbers
	}
	if got := forget(1); !slices.Equal(got, []uint64{0}) {
		t.Errorf("below the level: %v", got)
	}
	applyCommands(t, s, AppendLevel(nil, LevelHistory))
	if got := forget(2, 3); !slices.Equal(got, []uint64{1, 2}) || s.NumberedFromMs() != startMs+2 {
		t.Errorf("at the level: %v, from %d", got, s.NumberedFromMs())
	}
	s, err := Restore(0, 1, snapshotOf(s))
	if err != nil {
		t.Fatal(err)
	}
	if got := forget(4); !slices.Equal(got, []uint64{3}) || s.NumberedFromMs() != startMs+2 || s.ExpiredThroughMs() != startMs+4 {
		t.Errorf("after a snapshot: %v, from %d through %d", got, s.NumberedFromMs(), s.ExpiredThroughMs())
	}
	s = restoredFrom(t, []*State{s}, RestoreOptions{Incarnation: 2, ExpireMs: startMs + 10})[0]
	if got := forget(11); !slices.Equal(got, []uint64{1}) || s.NumberedFromMs() != startMs+11 {
		t.Errorf("after a restore: %v, from %d", got, s.NumberedFromMs())
	}
}

package sim

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/txn"
)

const (
	// twinSeedInterval is the distance between two seeds that use twins. It is a prime, because some simulators choose
	// their faults by the seed's remainder. A seed takes several times as long with twins.
	twinSeedInterval = 31
	// firstTwinSeed is low enough for the shortest series of the integration tier.
	firstTwinSeed = 7
	// olderTwinLoads is the number of loads for which the older twin is kept.
	olderTwinLoads = 16
	// twinBytesPerEntry limits the work for a large state. A state of ten times this size is loaded before every tenth entry.
	twinBytesPerEntry = 8 << 10
)

// Twins checks that loading a snapshot changes nothing. A twin is a copy of a state that was loaded from the state's snapshot.
// Each entry is also applied to a twin that was just loaded, and to an older twin, since a difference may take several
// entries to show. Both twins must produce the same effects, snapshot bytes and derived values as the state.
//
// The zero value is ready. It follows one state at a time, which must not change between the calls.
type Twins struct {
	state        *txn.State
	fresh, older *txn.State
	loads        int
	untilLoad    int // entries
}

// UsesTwins reports whether the run's seed is among those that use twins. Twins draw nothing, so they do not change the run.
func (w *World) UsesTwins() bool { return w.Seed%twinSeedInterval == firstTwinSeed }

// ApplyTo applies an entry to a simulator's reference state of a shard, with twins if the seed uses them.
func (w *World) ApplyTo(s *txn.State, index, term uint64, entry []byte, effects *[]txn.Effect) error {
	if !w.UsesTwins() {
		return s.Apply(index, term, entry, effects)
	}
	if w.twins[s] == nil {
		w.twins[s] = &Twins{}
	}
	return w.twins[s].Apply(s, index, term, entry, effects)
}

// Apply is s.Apply, but also returns an error if a twin differs.
func (w *Twins) Apply(s *txn.State, index, term uint64, entry []byte, effects *[]txn.Effect) error {
	if dependsOnSnapshots(s.Level()) {
		*w = Twins{}
		return s.Apply(index, term, entry, effects)
	}
	if w.state != s {
		*w = Twins{state: s}
		if err := w.load(Snapshot(s)); err != nil {
			return err
		}
	}
	first := len(*effects)
	if err := s.Apply(index, term, entry, effects); err != nil {
		return err
	}
	want := observation{effects: replicated((*effects)[first:])}
	w.untilLoad--
	if w.untilLoad == 0 {
		want.snapshot, want.derived = Snapshot(s), derivedFrom(s)
	}
	for _, twin := range []*txn.State{w.fresh, w.older} {
		if twin == nil {
			continue
		}
		if err := want.repeat(twin, index, term, entry); err != nil {
			records, _ := txn.Describe(entry) // the state has decoded it
			return fmt.Errorf("%w\nentry %d: %s\n--- state\n%s--- twin\n%s", err, index, records, s, twin)
		}
	}
	if w.untilLoad > 0 {
		return nil
	}
	return w.load(want.snapshot)
}

// dependsOnSnapshots reports whether the released rules of a level are known to let twins differ; see txn.LevelWoundKeys.
func dependsOnSnapshots(level uint32) bool {
	return level >= txn.LevelActions && level < txn.LevelWoundKeys
}

func (w *Twins) load(snapshot []byte) (err error) {
	if w.older == nil || w.loads%olderTwinLoads == 0 {
		w.older = w.fresh
	}
	w.loads++
	w.untilLoad = 1 + len(snapshot)/twinBytesPerEntry
	w.fresh, err = Load(snapshot)
	return err
}

// An observation is what an entry has done to a state. If snapshot is nil, only the effects are compared.
type observation struct {
	effects  []txn.Effect
	snapshot []byte
	derived  []any
}

func (want *observation) repeat(twin *txn.State, index, term uint64, entry []byte) error {
	var effects []txn.Effect
	if err := twin.Apply(index, term, entry, &effects); err != nil {
		return fmt.Errorf("a twin rejects the entry: %w", err)
	}
	if got := replicated(effects); !reflect.DeepEqual(got, want.effects) {
		return fmt.Errorf("a twin has other effects\n--- state\n%s--- twin\n%s", describeEffects(want.effects), describeEffects(got))
	}
	if want.snapshot == nil {
		return nil
	}
	if got := Snapshot(twin); !bytes.Equal(got, want.snapshot) {
		return fmt.Errorf("a twin has another snapshot\n%s", Difference(got, want.snapshot))
	}
	if got := derivedFrom(twin); !slices.Equal(got, want.derived) {
		return fmt.Errorf("a twin derives other values\n%v, want\n%v", got, want.derived)
	}
	return nil
}

// replicated returns what all replicas' effects have in common. The snapshot covers what their pointers refer to.
func replicated(effects []txn.Effect) (list []txn.Effect) {
	for _, e := range effects {
		if e.Capture != nil { // a VERIFY may capture the state in the middle of an entry
			e.Name = fmt.Sprintf("%x", e.Capture.Hash())
		}
		if e.Kind != txn.EffectVerified { // a twin hashes nothing
			e.Txn, e.Service, e.Capture = nil, nil, nil
			list = append(list, e)
		}
	}
	return list
}

// derivedFrom returns values that a snapshot does not store, and that a leader acts on.
func derivedFrom(s *txn.State) []any {
	var services []string
	s.Each(func(t *txn.Txn) {
		for i := range t.Branches {
			if name := t.Branches[i].Service; !slices.Contains(services, name) {
				services = append(services, name)
			}
		}
	})
	slices.Sort(services)
	values := []any{s.Live(), s.KeptPayloadBytes(), s.UndoBytes(), s.TotalOutboxSize(), s.LockWaiters(), s.ForgottenBelow()}
	for _, name := range services {
		messages, size := s.OutboxSize(name)
		values = append(values, name, s.OpenAt(name), messages, size, s.QueuedAt(name), s.ForgottenBelowAt(name), s.ForgottenActions(name))
	}
	return values
}

func describeEffects(effects []txn.Effect) string {
	var b strings.Builder
	for _, e := range effects {
		fmt.Fprintf(&b, "effect %d: %s %s %s %s\n", e.Kind, e.ID, e.Name, e.Reason, txn.DescribeCycle(e.Cycle))
	}
	return b.String()
}

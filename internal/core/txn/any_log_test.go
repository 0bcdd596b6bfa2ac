package txn_test

import (
	"errors"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/sim/records"
)

// For any log, the invariants hold after every entry, and replay is deterministic, including from a snapshot at any
// point. A decision never changes, and an ended transaction stays ended. The watermark and forgotten_below never
// decrease, and forgotten_below never passes an id that is open or could still begin.
func TestInvariantsHoldForAnyLog(t *testing.T) {
	const entries = 40
	rapid.Check(t, func(rt *rapid.T) {
		// Build integers from booleans, the only values that rapid draws uniformly. Biased integers would distort the
		// generator's probabilities.
		intN := func(n int) (v int) {
			for span := 1; span < n; span *= 2 {
				if rapid.Bool().Draw(rt, "bit") {
					v += span
				}
			}
			return v % n
		}
		shards, raiseAt := uint32(3), 1
		if intN(2) == 0 {
			shards, raiseAt = 1, rapid.IntRange(0, entries).Draw(rt, "level at")
		}
		g := records.NewGenerator(0, shards, 20, intN)
		var twins sim.Twins
		decided := map[txnid.ID]bool{}
		for index := 1; index <= entries; index++ {
			entry := g.Next()
			if index == raiseAt {
				entry = g.Lead(txn.Level)
			}
			s, before := g.State, boundsOf(g.State)
			var effects []txn.Effect
			lines, err := txn.Describe(entry)
			err = errors.Join(err, twins.Apply(s, uint64(index), g.Term, entry, &effects), s.Check(),
				boundsOf(s).follow(before), txn.CheckFinal(s, decided), txn.CheckForgetting(s, records.Services, g.NowMs))
			if err != nil {
				rt.Fatalf("entry %d, %s: %v", index, lines, err)
			}
			g.NoteHashes(effects)
		}
	})
}

// bounds are the values of a state that never decrease.
type bounds struct {
	members, logMs, watermark uint64
	forgotten                 []txnid.ID // forgotten_below of the whole shard, followed by forgotten_below of each service
}

func boundsOf(s *txn.State) bounds {
	b := bounds{s.MembersVersion(), s.LogMs(), s.Watermark(), []txnid.ID{s.ForgottenBelow()}}
	for _, name := range records.Services {
		b.forgotten = append(b.forgotten, s.ForgottenBelowAt(name))
	}
	return b
}

func (b bounds) follow(before bounds) error {
	if b.members < before.members || b.logMs < before.logMs || b.watermark < before.watermark {
		return fmt.Errorf("a bound falls from %+v to %+v", before, b)
	}
	for i, f := range b.forgotten {
		if f.Less(before.forgotten[i]) || f.Less(b.forgotten[0]) {
			return fmt.Errorf("F of the shard and its services goes from %s to %s", before.forgotten, b.forgotten)
		}
	}
	return nil
}

// The generator must produce every kind of record, because two checks cover only the records that it produces: the
// comparison with states loaded from snapshots (sim.Twins), and the comparison with the latest release.
func TestGeneratorDrawsEveryKindOfRecord(t *testing.T) {
	const tailBit = 0x80
	drawn := map[byte]bool{}
	for seed := uint64(0); seed < 2000 && len(drawn) < int(txn.LastKind); seed++ {
		g := records.NewGenerator(0, 2, 0, sim.NewDice(seed, 0).IntN)
		for entry := g.Lead(txn.Level); g.State.Applied() < 100; entry = g.Next() {
			var effects []txn.Effect
			if err := g.State.Apply(g.State.Applied()+1, g.Term, entry, &effects); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			g.NoteHashes(effects)
			if len(entry) > txn.HeaderBytes {
				drawn[entry[txn.HeaderBytes]&^tailBit] = true
			}
		}
	}
	for kind := byte(1); kind <= txn.LastKind; kind++ {
		if !drawn[kind] {
			t.Errorf("no entry starts with a record of kind %d: add it to internal/test/sim/records", kind)
		}
	}
}

// Any state splits into seeds that have all its transactions unchanged, including sagas, hazards and messages.
func TestAnyStateSplitsWithoutLoss(t *testing.T) {
	used := map[string]bool{}
	for seed := range uint64(100) {
		dice := sim.NewDice(seed, 0)
		g := records.NewGenerator(0, 1, sim.Pick(dice, 0, 20, 90), dice.IntN)
		for entry := g.Lead(txn.Level); g.State.Applied() < 200; entry = g.Next() {
			if g.State.Applied() == 199 && dice.Chance(60) { // defers the transactions with recent ids
				entry = txn.AppendForget(entry, txn.Forget{Count: txn.ForgetStep})
			}
			if err := g.State.Apply(g.State.Applied()+1, g.Term, entry, new([]txn.Effect)); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			if g.State.Applied() == 190 && dice.Chance(30) {
				g.State = restored(t, g.State)
			}
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) { txn.CheckSplit(t, g.State, dice.GrownShards(), used) })
	}
	for name, wasUsed := range used {
		if !wasUsed {
			t.Errorf("no state had anything in %s", name)
		}
	}
}

func restored(t *testing.T, s *txn.State) *txn.State {
	cluster, incarnation := s.Cluster()
	snapshots, err := txn.RestoreSnapshots(txn.RestoreOptions{Cluster: cluster, Incarnation: incarnation + 1}, sim.Snapshot(s))
	if err == nil {
		s, err = sim.Load(snapshots[0])
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

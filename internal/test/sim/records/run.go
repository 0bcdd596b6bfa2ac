package records

import (
	"hash/crc32"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

const (
	shards = 2
	// entriesPerPhase is how many entries each shard gets before the moment of a restore, and again after it.
	entriesPerPhase = 40
)

var situations sim.Situations

// The situations that the usual seeds must reach.
var (
	SagaWounded   = situations.New("a saga was wounded")
	Deadlocked    = situations.New("a deadlock was broken")
	ClaimWounded  = situations.New("a claim of another home was asked to yield")
	GrantedPaused = situations.New("a paused shard granted a step its locks")
	Widened       = situations.New("a service gained a capability within its generation")
)

// world is one run. Its shards exchange no messages: each generator invents those of the other shard.
type world struct {
	sim.World
	level uint32
	grows bool // the logs start as one
	logs  [shards]*Generator
	// apply applies an entry to a log's state, and checks what the test is about.
	apply func(g *Generator, index uint64, entry []byte, effects *[]txn.Effect) error
}

// Run runs one seed at the newest level, with twins.
func Run(seed uint64, lines *sim.Lines) sim.Result {
	w := &world{World: sim.NewWorld(seed, 0, lines), level: txn.Level, grows: sim.Grows(seed)}
	var twins [shards]sim.Twins
	w.apply = func(g *Generator, index uint64, entry []byte, effects *[]txn.Effect) error {
		return twins[g.shard].Apply(g.State, index, g.Term, entry, effects)
	}
	return w.Run(w.run)
}

func (w *world) run() {
	contentionPct := sim.Pick(w.Dice, 100, 100, 70, 20)
	for i := range w.logs {
		w.logs[i] = NewGenerator(uint32(i), shards, contentionPct, w.IntN)
	}
	if w.grows {
		w.grow(NewGenerator(0, 1, contentionPct, w.IntN))
	}
	w.phase(w.logs[:]...)
	if w.Chance(50) {
		w.restore()
	}
	w.phase(w.logs[:]...)
}

// grow fills the log of a single shard, and replaces the logs with the result of its growth.
func (w *world) grow(g *Generator) {
	w.phase(g)
	w.commit(g, g.entry(txn.AppendGrow(nil, sim.GrowTo(g.State, shards, "n1"))))
	seeds := g.State.TakeSeeds()
	w.logs = [shards]*Generator{g.continuedIn(0, g.State), g.continuedIn(1, w.LoadSeed(seeds, 1))}
	w.Hit(sim.Grew)
}

func (w *world) phase(logs ...*Generator) {
	for _, g := range logs {
		w.commit(g, g.Lead(w.level))
		for range entriesPerPhase {
			w.commit(g, g.Next())
		}
	}
}

func (w *world) restore() {
	change := txn.RestoreOptions{Cluster: cluster, Incarnation: 2, Pause: w.Chance(70)}
	w.Line("restore, paused: %t", change.Pause)
	snapshots, err := txn.RestoreSnapshots(change, sim.Snapshot(w.logs[0].State), sim.Snapshot(w.logs[1].State))
	if err != nil {
		w.Fail("restore: %v", err)
	}
	for i, g := range w.logs {
		if g.State, err = sim.Load(snapshots[i]); err != nil {
			w.Fail("restored shard %d: %v", i, err)
		}
	}
}

func (w *world) commit(g *Generator, entry []byte) {
	if w.Lines != nil {
		records, _ := txn.Describe(entry) // Apply reports any error
		w.Line("shard %d: %s", g.shard, records)
	}
	w.Mix(uint64(crc32.ChecksumIEEE(entry)))
	var effects []txn.Effect
	services := g.State.Services()
	if err := w.apply(g, g.State.Applied()+1, entry, &effects); err != nil {
		w.Fail("shard %d: %v", g.shard, err)
	}
	w.MixOutput(effects)
	g.NoteHashes(effects)
	w.checkCapabilities(g.State, services)
	for _, e := range effects {
		switch {
		case e.Kind == txn.EffectWounded && e.Txn != nil && e.Txn.Undoable():
			w.Hit(SagaWounded)
		case e.Kind == txn.EffectDeadlock:
			w.Hit(Deadlocked)
		case e.Kind == txn.EffectYieldRequested:
			w.Hit(ClaimWounded)
		case e.Kind == txn.EffectStepGranted && g.State.Paused():
			w.Hit(GrantedPaused)
		}
	}
}

// checkCapabilities compares the services with their entries from before a log entry. Open branches may rely on
// one-phase commit, so a generation must never lose it.
func (w *world) checkCapabilities(s *txn.State, before []*txn.Service) {
	for _, old := range before {
		switch v := s.Service(old.Name); {
		case v == nil || v.Generation != old.Generation || v.Capabilities == old.Capabilities:
		case s.Level() < txn.LevelFirstOperation || old.Capabilities&^v.Capabilities&txn.OnePhase != 0:
			w.Fail("at level %d, the capabilities of %s changed from %d to %d", s.Level(), v.Name, old.Capabilities, v.Capabilities)
		default:
			w.Hit(Widened)
		}
	}
}

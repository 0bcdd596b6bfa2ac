package order

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

// In a run that grows, queues, undoable actions and local commits continue. Backups from before and after the growth are
// restored. The term of a transaction's calls must never fall.

var (
	grewWithQueues = situations.New("the cluster grew while messages were in other shards' queues")
	grewWithSaga   = situations.New("the cluster grew while a transaction with an undoable action was open")
)

// These situations are too rare for the usual share of seeds that grow.
const (
	grewWithHazard sim.Situation = "the cluster grew while a hazard was unresolved"
	growthUndone   sim.Situation = "a backup from before the growth was restored"
)

// growIfDue follows each entry. It requests the growth until a GROW has taken effect, and then starts the new shards.
func (r *replica) growIfDue() {
	l, w := r.log, r.log.w
	if seeds := l.state.TakeSeeds(); seeds != nil {
		w.startShards(seeds)
	} else if w.opt.GrowAt > 0 && w.Met[sim.Grew] == 0 && l.state.Applied() >= w.opt.GrowAt {
		w.lastToken++
		r.Step(&shard.Grow{Token: w.lastToken, Grow: sim.GrowTo(l.state, w.GrownShards(), "n1")})
	}
}

func (w *world) startShards(seeds *txn.Seeds) {
	w.Hit(sim.Grew)
	w.opt.Shards = int(seeds.Shards)
	for i := uint32(1); i < seeds.Shards; i++ {
		l := &shardLog{w: w, index: i, term: seeds.Term, state: w.LoadSeed(seeds, i)}
		w.logs = append(w.logs, l)
		l.elect()
		if len(l.state.ForeignQueuePlaces()) > 0 {
			w.Hit(grewWithQueues)
		}
		if l.state.Hazards() > 0 {
			w.Hit(grewWithHazard)
		}
		for _, id := range l.state.LiveIDs() {
			if l.state.Get(id).Undoable() {
				w.Hit(grewWithSaga)
			}
		}
	}
	w.At(w.UpTo(50*ms), w.logs[0].elect) // until then, the old leader's later proposals reach the log
}

// dropShardsBeyond ends the shards that a backup with the given number of shards lacks.
func (w *world) dropShardsBeyond(shards int) {
	if shards < len(w.logs) {
		w.Hit(growthUndone)
	}
	w.logs, w.opt.Shards = w.logs[:shards], shards
}

func (l *shardLog) dropped() bool { return int(l.index) >= len(l.w.logs) }

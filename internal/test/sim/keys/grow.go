package keys

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

// In a run that grows, hazards keep their idempotency keys, and new shards read the archive of shard 0. Quiet shards must reach
// the highest watermark, and no watermark may pass the latest forgotten id.

var (
	grewWithHazard   = situations.New("a hazard moved to a new shard")
	inheritedAHolder = situations.New("a new shard found a holder in the archive of shard 0")
)

// growIfDue follows each entry. It requests the growth until a GROW has taken effect, and then starts the new shards.
func (r *replica) growIfDue() {
	l, w := r.log, r.log.w
	if seeds := l.state.TakeSeeds(); seeds != nil {
		w.startShards(seeds)
	} else if w.opt.GrowUs > 0 && w.opt.Shards == 1 && w.NowUs() >= w.opt.GrowUs {
		w.lastToken++
		r.waiting[w.lastToken] = func(*shard.Reply) {}
		r.Step(&shard.Grow{Token: w.lastToken, Grow: sim.GrowTo(l.state, w.GrownShards(), "n1")})
	}
}

func (w *world) startShards(seeds *txn.Seeds) {
	w.Hit(sim.Grew)
	w.opt.Shards = int(seeds.Shards)
	for i := uint32(1); i < seeds.Shards; i++ {
		l := &shardLog{w: w, index: i, term: seeds.Term, state: w.LoadSeed(seeds, i)}
		l.inherited = w.logs[0].forgotten[:l.state.Inherited()]
		w.logs = append(w.logs, l)
		l.elect()
		if l.state.Hazards() > 0 {
			w.Hit(grewWithHazard)
		}
	}
	w.At(w.UpTo(50*ms), w.logs[0].elect) // until then, the old leader's later proposals reach the log
	w.scheduleFailovers(w.logs[1:])
	w.pollWatermarks()
}

func (w *world) highestWatermark() (highest uint64) {
	for _, l := range w.logs {
		highest = max(highest, l.state.Watermark())
	}
	return highest
}

// pollWatermarks passes the highest watermark to each leader once a second, as the nodes of a grown cluster do.
func (w *world) pollWatermarks() {
	highest := w.highestWatermark()
	if highest > w.forgottenMs {
		w.Fail("ids have expired up to %d, but a single shard would accept those after %d", highest, w.forgottenMs)
	}
	for _, l := range w.logs {
		l.leader.Step(&shard.FollowWatermark{Ms: highest})
	}
	w.At(second, w.pollWatermarks)
}

// auditWatermarks checks that no quiet shard of a grown cluster holds back the participants' clean-up.
func (w *world) auditWatermarks() {
	if w.Met[sim.Grew] == 0 {
		return
	}
	w.RunUntil(max(w.NowUs(), faultyUs))
	want := w.highestWatermark()
	w.RunUntil(w.NowUs() + 3*second) // one for the poll, one for the leader's timer, and one to spare
	for _, l := range w.logs {
		if got := l.state.Watermark(); got < want {
			w.Fail("the watermark of shard %d stays %d ms behind the highest", l.index, want-got)
		}
	}
}

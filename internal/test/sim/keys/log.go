package keys

import (
	"cmp"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

// shardLog is a shard's replicated log. Only the current leader's proposals commit, and they do so in order.
type shardLog struct {
	w         *world
	index     uint32
	term      uint64
	state     *txn.State // has applied every committed entry
	forgotten []*txn.Txn // in the order of their numbers
	inherited []*txn.Txn // what shard 0 had forgotten when a growth created this shard

	leader, deposed *replica
}

// replica is one leader of a shard.
type replica struct {
	*sim.Driver
	log         *shardLog
	archived    int   // how many of log.forgotten its archive has
	committedUs int64 // when its latest proposal commits
	waiting     map[shard.Token]func(*shard.Reply)
}

// elect starts a new leader from a snapshot. The old one loses its proposals in flight, and may run on for a while.
func (l *shardLog) elect() {
	w := l.w
	if old := l.leader; old != nil {
		l.deposed = old
		w.At(int64(w.IntN(2))*w.UpTo(3*second), func() { old.Step(&shard.StepDown{}) })
	}
	cfg := shard.DefaultConfig()
	cfg.Shard, cfg.Shards, cfg.HashCheckIntervalUs, cfg.RetentionMs = l.index, uint32(w.opt.Shards), 0, 1
	cfg.DoubtUs = 100 * ms
	cfg.MaxEntryBytes = 1 + w.IntN(2)<<16 // with tiny entries, a failover can separate any two records
	r := &replica{log: l, archived: w.IntN(len(l.forgotten) + 1), waiting: map[shard.Token]func(*shard.Reply){}}
	r.Driver = sim.NewDriver(&w.World, sim.Host{Propose: r.propose, Reply: r.reply, Call: r.call})
	r.Start(cfg, sim.Snapshot(l.state))
	l.leader, l.term = r, l.term+1
	w.Line("shard %d: term %d", l.index, l.term)
	r.archiveSoon()
	r.Step(&shard.Lead{Term: l.term, Level: txn.Level})
}

// archiveSoon lets the archive's writer catch up with what has been forgotten so far.
func (r *replica) archiveSoon() {
	w, n := r.log.w, len(r.log.forgotten)
	w.At(w.UpTo(w.opt.ArchiveLagUs), func() { r.archived = max(r.archived, n) })
}

func (r *replica) propose(entry []byte) {
	w := r.log.w
	r.committedUs = max(r.committedUs, w.NowUs()+w.Around(2*ms))
	w.At(r.committedUs-w.NowUs(), func() { r.commit(entry) })
}

func (r *replica) reply(reply *shard.Reply) {
	w := r.log.w
	done := r.waiting[reply.Token]
	delete(r.waiting, reply.Token)
	if done == nil {
		w.Fail("request %d got a second response", reply.Token)
	}
	w.At(100, func() { done(reply) })
}

func (r *replica) call(c *shard.Call) {
	w := r.log.w
	w.At(w.Around(20*ms), func() {
		r.Step(&shard.CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: w.serve(c)})
	})
}

func (r *replica) commit(entry []byte) {
	l, w := r.log, r.log.w
	if l.leader != r {
		return
	}
	records, err := txn.Describe(entry)
	w.Line("shard %d: %s", l.index, records)
	index := l.state.Applied() + 1
	var effects []txn.Effect
	if err := cmp.Or(err, w.ApplyTo(l.state, index, l.term, entry, &effects), r.Shard.Apply(r.Time(), index, l.term, entry)); err != nil {
		w.Fail("shard %d: %v", l.index, err)
	}
	for _, e := range effects {
		w.audit(&e)
		if e.Kind == txn.EffectForgotten {
			l.forgotten = append(l.forgotten, e.Txn)
			r.archiveSoon()
		}
	}
	if w.Chance(5) && l.state.Hash() != r.Shard.State().Hash() {
		w.Fail("shard %d: the leader, which started from a snapshot, differs from a replay of the log", l.index)
	}
	r.Flush()
	r.growIfDue()
}

package order

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
)

var clusterID = [16]byte{1}

// shardLog is a shard's replicated log. Only the current leader's proposals commit, and they do so in order.
type shardLog struct {
	w     *world
	index uint32
	term  uint64
	// state has applied every committed entry. The auditor reads it, and each new leader starts from its snapshot.
	state           *txn.State
	leader, deposed *replica
}

// replica is one leader of a shard.
type replica struct {
	*sim.Driver
	log         *shardLog
	stopped     bool
	incarnation uint32 // a restore stops all replicas of earlier ones
	// committedUs is when its latest proposal commits.
	committedUs int64
	waiting     map[shard.Token]func(*shard.Reply)
}

// elect replaces the leader. The old one loses its proposals in flight, and may run on for some seconds.
func (l *shardLog) elect() {
	if l.dropped() {
		return
	}
	w := l.w
	if old := l.leader; old != nil {
		l.deposed = old
		w.At(int64(w.IntN(2))*w.UpTo(3*second), func() { old.stopped = true })
	}
	cfg := shard.DefaultConfig()
	cfg.Shard, cfg.Shards, cfg.Cluster, cfg.Incarnation = l.index, uint32(w.opt.Shards), clusterID, w.incarnation
	cfg.HashCheckIntervalUs, cfg.MaxPreparedUs, cfg.InstanceLifetimeUs = 0, 0, 4*second
	cfg.MaxEntryBytes = 1 + w.IntN(2)<<16 // with tiny entries, a failover can separate any two records
	l.term++
	w.Line("shard %d: term %d", l.index, l.term)
	r := &replica{log: l, incarnation: w.incarnation, waiting: map[shard.Token]func(*shard.Reply){}}
	r.Driver = sim.NewDriver(&w.World, sim.Host{
		Propose: r.propose,
		Reply:   r.reply,
		Call:    func(c *shard.Call) { w.call(r, c) },
		Send:    func(m *shard.Message) { w.send(*m) },
		Accept:  func(shard.Event) bool { return !r.stopped && r.incarnation == w.incarnation },
	})
	l.leader = r
	r.Start(cfg, snapshot(l.state))
	r.Step(&shard.Lead{Term: l.term})
}

func (r *replica) propose(entry []byte) {
	w := r.log.w
	r.committedUs = max(r.committedUs, w.NowUs()+200+w.Around(2*ms))
	w.At(r.committedUs-w.NowUs(), func() { r.commit(entry) })
}

func (r *replica) reply(reply *shard.Reply) {
	if done := r.waiting[reply.Token]; done != nil {
		delete(r.waiting, reply.Token)
		r.log.w.At(100, func() { done(reply) })
	}
}

func (r *replica) commit(entry []byte) {
	l, w := r.log, r.log.w
	if l.leader != r || l.dropped() {
		return
	}
	if w.Lines != nil {
		records, _ := txn.Describe(entry) // Apply reports any error
		w.Line("shard %d: %s", l.index, records)
	}
	index := l.state.Applied() + 1
	var effects []txn.Effect
	if err := w.ApplyTo(l.state, index, l.term, entry, &effects); err != nil {
		w.Fail("shard %d: %v", l.index, err)
	}
	if err := r.Shard.Apply(r.Time(), index, l.term, entry); err != nil {
		w.Fail("shard %d: %v", l.index, err)
	}
	for _, e := range effects {
		switch {
		case e.Kind == txn.EffectBegan:
			w.auditDeclarations(w.byID[e.ID])
		case e.Kind == txn.EffectDecided:
			w.auditDecision(e.Txn)
		case e.Kind == txn.EffectRevoked && w.Chance(30):
			w.At(w.UpTo(4*ms), func() { w.settleRevoked(e.Txn) })
		case e.Kind == txn.EffectTicketed && w.opt.FailoverUs > 0 && w.fault(5):
			w.At(w.UpTo(4*ms), l.elect)
		}
	}
	r.Flush()
	r.growIfDue()
}

package steady

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// node is the process that hosts one shard. Its log commits every proposal quickly and in order.
// Proposals that are uncommitted when the process stops are lost.
type node struct {
	*sim.Driver
	w     *world
	index int

	startedUs int64
	term      uint64
	applied   uint64
	disk      []byte // holds a snapshot while the node is down
	waiting   map[shard.Token]func(*shard.Reply)
	reference *txn.State // applies the same entries as the shard; nil unless the seed uses twins
}

// appendUs is the time that an entry takes to become durable.
const appendUs = 300

var clusterID = [16]byte{1}

func newNode(w *world, index int) *node {
	n := &node{w: w, index: index}
	n.Driver = sim.NewDriver(&w.World, sim.Host{Propose: n.propose, Reply: n.reply, Call: n.call, Send: n.send, Accept: n.countTick})
	n.start()
	if w.opt.RestartUs > 0 {
		w.At(w.opt.RestartUs/2+w.UpTo(w.opt.RestartUs), n.restart)
	}
	return n
}

func (n *node) config() shard.Config {
	o := &n.w.opt
	cfg := shard.DefaultConfig()
	cfg.Shard, cfg.Shards = uint32(n.index), uint32(o.Shards)
	cfg.Node, cfg.Cluster, cfg.Incarnation = "steady", clusterID, n.w.incarnation
	cfg.HashCheckIntervalUs = 0 // there is no other replica to compare with
	if o.Open > 0 {
		cfg.MaxOpenTransactions = o.Open
	}
	if o.Retained > 0 {
		cfg.RetainedTransactions, cfg.ForgetBatch = o.Retained, 16
	}
	if o.KeyWaiters > 0 {
		cfg.MaxKeyWaiters = o.KeyWaiters
	}
	if o.RetentionMs > 0 {
		cfg.RetentionMs = o.RetentionMs
	}
	return cfg
}

func (n *node) start() {
	n.term++
	n.startedUs = n.w.NowUs()
	n.waiting = map[shard.Token]func(*shard.Reply){}
	n.Start(n.config(), n.disk)
	n.disk = nil
	if n.w.UsesTwins() {
		var err error
		if n.reference, err = sim.Load(n.snapshot()); err != nil {
			n.w.Fail("%v", err)
		}
	}
	n.Step(&shard.Lead{Term: n.term})
}

func (n *node) stop() {
	if n.Shard == nil {
		return
	}
	n.disk = n.snapshot()
	n.Stop()
	for token := shard.Token(1); token <= n.w.lastToken && len(n.waiting) > 0; token++ { // iterate in a deterministic order
		if answer := n.waiting[token]; answer != nil {
			delete(n.waiting, token)
			n.w.At(ms, func() { answer(nil) })
		}
	}
}

func (n *node) snapshot() []byte { return sim.Snapshot(n.Shard.State()) }

// restart loses all state that is not in the log, including the messages that the process has yet to send.
func (n *node) restart() {
	if n.w.silence {
		return
	}
	if n.Shard != nil {
		n.w.Hit(Restarted)
		n.stop()
		stops := n.Stops()
		n.w.At(100*ms, func() {
			stillDown := n.Shard == nil && n.Stops() == stops
			if stillDown && n.w.away != n.index {
				n.start()
			}
		})
	}
	n.w.At(n.w.opt.RestartUs/2+n.w.UpTo(n.w.opt.RestartUs), n.restart)
}

// ask sends a request. answer is called with nil if no response arrives.
func (n *node) ask(ev func(shard.Token) shard.Event, answer func(*shard.Reply)) {
	w := n.w
	if n.Shard == nil {
		w.At(ms, func() { answer(nil) })
		return
	}
	w.lastToken++
	n.waiting[w.lastToken] = answer
	n.Step(ev(w.lastToken))
}

func (n *node) countTick(ev shard.Event) bool {
	if _, ok := ev.(*shard.Tick); ok {
		n.w.audit.now.ticks++
	}
	return true
}

func (n *node) reply(r *shard.Reply) {
	if answer := n.waiting[r.Token]; answer != nil {
		delete(n.waiting, r.Token)
		n.w.At(100, func() { answer(r) })
	}
}

func (n *node) propose(entry []byte) {
	term := n.term
	n.Later(appendUs, func() {
		n.applied++
		if err := n.Shard.Apply(n.Time(), n.applied, term, entry); err != nil {
			n.w.Fail("%v", err)
		}
		if n.reference != nil {
			if err := n.w.ApplyTo(n.reference, n.applied, term, entry, new([]txn.Effect)); err != nil {
				n.w.Fail("%v", err)
			}
		}
		n.Flush()
	})
}

// send delivers a message to another shard.
func (n *node) send(m *shard.Message) {
	w := n.w
	w.audit.now.messages++
	if j := w.jobs[m.ID]; j != nil && !j.hurt {
		w.audit.report.Said++
	}
	if w.lost(m.ID) {
		return
	}
	to := w.nodes[m.To]
	w.At(100+w.UpTo(ms), func() { to.Step(m) })
}

// callTimeoutUs is the driver's timeout for a call.
const callTimeoutUs = 250 * ms

func (n *node) call(c *shard.Call) {
	w := n.w
	w.audit.now.calls++
	s := w.service(c.Service)
	answerUs := w.opt.AnswerUs
	if w.jobs[c.ID].contested {
		answerUs = ms
	}
	done := func(d shard.CallDone) {
		d.ID, d.Branch, d.Phase, d.Attempt, d.Term = c.ID, c.Branch, c.Phase, c.Attempt, c.Term
		n.Step(&d)
	}
	switch {
	case s.index == w.silent && w.Made()%2 == 0: // about half of these calls fail to connect
		n.Later(ms, func() { done(shard.CallDone{Reason: "connection refused", Undelivered: true}) })
	case s.index == w.silent, w.lost(c.ID):
		n.Later(callTimeoutUs, func() { done(shard.CallDone{Reason: "timeout"}) })
	default:
		n.Later(answerUs+w.UpTo(answerUs), func() { done(s.serve(c)) })
	}
}

// lost randomly decides whether a message or call for a transaction is lost.
func (w *world) lost(id txnid.ID) bool {
	j := w.jobs[id]
	return (j == nil || !j.contested) && w.Chance(w.opt.LossPct)
}

package steady

import (
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/txnid"
)

// node is the process that hosts one shard. Its log commits every proposal quickly and in order.
// Proposals that are uncommitted when the process stops are lost.
type node struct {
	w       *world
	index   int
	aheadMs int64 // how far its wall clock is ahead

	sh        *shard.Shard // nil while the node is down
	life      int
	startedUs int64
	term      uint64
	applied   uint64
	disk      []byte // holds a snapshot while the node is down
	wakeUs    int64
	waiting   map[shard.Token]func(*shard.Reply)
}

// appendUs is the time that an entry takes to become durable.
const appendUs = 300

var clusterID = [16]byte{1}

func newNode(w *world, index int) *node {
	n := &node{w: w, index: index}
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

func (n *node) time() shard.Time {
	now := n.w.NowUs()
	return shard.Time{MonoUs: 1 + now, WallMs: uint64(sim.StartMs + now/1000 + n.aheadMs)}
}

func (n *node) start() {
	n.life++
	n.term++
	n.startedUs = n.w.NowUs()
	n.sh, n.wakeUs, n.waiting = shard.New(n.config()), 0, map[shard.Token]func(*shard.Reply){}
	if n.disk != nil {
		if err := n.sh.Restore(n.disk); err != nil {
			n.w.Fail("restore: %v", err)
		}
		n.disk = nil
	}
	n.step(&shard.Lead{Term: n.term})
}

func (n *node) stop() {
	if n.sh == nil {
		return
	}
	n.disk = n.snapshot()
	n.life++
	n.sh = nil
	for token := shard.Token(1); token <= n.w.lastToken && len(n.waiting) > 0; token++ { // iterate in a deterministic order
		if answer := n.waiting[token]; answer != nil {
			delete(n.waiting, token)
			n.w.At(ms, func() { answer(nil) })
		}
	}
}

func (n *node) snapshot() (b []byte) {
	_ = n.sh.State().Capture().Write(func(piece []byte) error { b = append(b, piece...); return nil }) // fails only if the callback does
	return b
}

// restart loses all state that is not in the log, including the messages that the process has yet to send.
func (n *node) restart() {
	if n.w.silence {
		return
	}
	if n.sh != nil {
		n.w.Hit(Restarted)
		n.stop()
		life := n.life
		n.w.At(100*ms, func() {
			if n.life == life && n.w.away != n.index {
				n.start()
			}
		})
	}
	n.w.At(n.w.opt.RestartUs/2+n.w.UpTo(n.w.opt.RestartUs), n.restart)
}

// later runs do after a delay, unless the process has stopped in the meantime.
func (n *node) later(delayUs int64, do func()) {
	life := n.life
	n.w.At(delayUs, func() {
		if n.life == life {
			do()
		}
	})
}

// ask sends a request. answer is called with nil if no response arrives.
func (n *node) ask(ev func(shard.Token) shard.Event, answer func(*shard.Reply)) {
	w := n.w
	if n.sh == nil {
		w.At(ms, func() { answer(nil) })
		return
	}
	w.lastToken++
	n.waiting[w.lastToken] = answer
	n.step(ev(w.lastToken))
}

func (n *node) step(ev shard.Event) {
	n.sh.Step(n.time(), ev)
	n.act()
}

func (n *node) act() {
	w := n.w
	rd := n.sh.Ready()
	for _, e := range rd.Entries {
		n.propose(append([]byte(nil), e...))
	}
	for i := range rd.Replies {
		r := rd.Replies[i]
		if answer := n.waiting[r.Token]; answer != nil {
			delete(n.waiting, r.Token)
			w.At(100, func() { answer(&r) })
		}
	}
	for i := range rd.Calls {
		n.call(rd.Calls[i])
	}
	for i := range rd.Messages {
		n.send(rd.Messages[i])
	}
	wake := rd.WakeAtUs
	n.sh.Advance()
	if wake > 0 && (n.wakeUs == 0 || wake < n.wakeUs) {
		n.wakeUs = wake
		n.later(max(wake-1-w.NowUs(), 0), func() {
			if n.wakeUs == wake {
				n.wakeUs = 0
				w.audit.now.ticks++
				n.step(&shard.Tick{})
			}
		})
	}
}

func (n *node) propose(entry []byte) {
	term := n.term
	n.later(appendUs, func() {
		n.applied++
		if err := n.sh.Apply(n.time(), n.applied, term, entry); err != nil {
			n.w.Fail("%v", err)
		}
		n.act()
	})
}

// send delivers a message to another shard.
func (n *node) send(m shard.Message) {
	w := n.w
	w.audit.now.messages++
	if j := w.jobs[m.ID]; j != nil && !j.hurt {
		w.audit.report.Said++
	}
	if w.lost(m.ID) {
		return
	}
	to := w.nodes[m.To]
	w.At(100+w.UpTo(ms), func() {
		if to.sh != nil {
			to.step(&m)
		}
	})
}

// callTimeoutUs is the driver's timeout for a call.
const callTimeoutUs = 250 * ms

func (n *node) call(c shard.Call) {
	w := n.w
	w.audit.now.calls++
	s := w.service(c.Service)
	answerUs := w.opt.AnswerUs
	if w.jobs[c.ID].contested {
		answerUs = ms
	}
	done := func(d shard.CallDone) {
		d.ID, d.Branch, d.Phase, d.Attempt, d.Term = c.ID, c.Branch, c.Phase, c.Attempt, c.Term
		n.step(&d)
	}
	switch {
	case s.index == w.silent && w.Made()%2 == 0: // about half of these calls fail to connect
		n.later(ms, func() { done(shard.CallDone{Reason: "connection refused", Undelivered: true}) })
	case s.index == w.silent, w.lost(c.ID):
		n.later(callTimeoutUs, func() { done(shard.CallDone{Reason: "timeout"}) })
	default:
		n.later(answerUs+w.UpTo(answerUs), func() { done(s.serve(&c)) })
	}
}

// lost randomly decides whether a message or call for a transaction is lost.
func (w *world) lost(id txnid.ID) bool {
	j := w.jobs[id]
	return (j == nil || !j.contested) && w.Chance(w.opt.LossPct)
}

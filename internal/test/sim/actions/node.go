package actions

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// node is one replica of the shard together with its driver.
type node struct {
	*sim.Driver
	w     *world
	index int

	term     uint64 // the term in which it believes that it leads; 0 for a follower
	applied  int
	applying bool

	snapshot   []byte // durable; covers the entries up to snapshotAt
	snapshotAt int
}

func newNode(w *world, index int) *node {
	n := &node{w: w, index: index}
	n.Driver = sim.NewDriver(&w.World, sim.Host{
		Propose:    func(entry []byte) { w.log.propose(n, entry) },
		Reply:      n.reply,
		Call:       n.call,
		Notice:     n.notice,
		CallsFirst: true,
	})
	return n
}

func (n *node) config() shard.Config {
	c := shard.DefaultConfig()
	c.Node, c.Cluster, c.Incarnation = string(rune('p'+n.index)), [16]byte{1}, 1
	c.MaxPreparedUs, c.RetentionMs, c.HashCheckIntervalUs, c.ForgetCheckIntervalUs = n.w.opt.PreparedUs, 1000, 0, 5*second
	c.Actions = actionTimeouts(int64(n.index) * n.w.opt.PreparedUs) // the first node's actions have none
	return c
}

// actionTimeouts gives every action the same timeout.
type actionTimeouts int64

// ActionTimeoutUs implements shard.ActionTimeouts.
func (us actionTimeouts) ActionTimeoutUs(string, string) int64 { return int64(us) }

func (w *world) time() shard.Time {
	return shard.Time{MonoUs: 1 + w.NowUs(), WallMs: uint64(sim.StartMs + w.NowUs()/1000)}
}

func (n *node) start() {
	n.Start(n.config(), n.snapshot)
	n.term = 0
	n.applied = n.snapshotAt
	n.applying = false
	n.applyLater()
}

func (n *node) crash() {
	n.w.Hit(Crash)
	n.w.Line("node %d crashes", n.index)
	n.Stop()
	n.term = 0
	n.w.At(n.w.Around(second), func() {
		if n.Shard == nil {
			n.start()
		}
	})
	if n.w.log.leader == n.index {
		n.w.log.elect(1 - n.index)
	}
}

// lead notifies the shard that it is the leader; follow notifies it that it is not.
func (n *node) lead(term uint64) {
	n.w.Line("node %d is to lead in term %d", n.index, term)
	n.term = term
	n.Step(&shard.Lead{Term: term})
}

func (n *node) follow() {
	n.term = 0
	n.Step(&shard.StepDown{})
}

// failAppends drops some in-flight proposals without a crash. The driver then restarts its leadership in
// the same term.
func (n *node) failAppends() {
	if n.Shard == nil || !n.w.log.loseSome() {
		return
	}
	n.w.Hit(AppendsFailed)
	term := n.term
	n.Later(n.w.UpTo(20*ms), func() {
		if n.term != term || n.w.log.term != term {
			return
		}
		n.follow()
		n.Later(n.w.UpTo(100*ms), func() {
			if n.term == 0 && n.w.log.term == term && n.w.log.leader == n.index {
				n.lead(term)
			}
		})
	})
}

func (n *node) reply(r *shard.Reply) {
	w := n.w
	answer := w.waiting[r.Token]
	if answer == nil {
		return
	}
	w.At(w.UpTo(ms), func() {
		if w.waiting[r.Token] != nil {
			delete(w.waiting, r.Token)
			answer(r)
		}
	})
}

func (n *node) notice(notice *shard.Notice) {
	if notice.Kind == shard.NoticeStuck {
		n.w.Hit(Stuck)
	}
}

// applyLater applies all committed entries after a delay. The delay is very short on the leader.
func (n *node) applyLater() {
	w := n.w
	if n.applying || n.Shard == nil || n.applied == len(w.log.entries) {
		return
	}
	n.applying = true
	delay := w.opt.ApplyUs
	if n.term == w.log.term {
		delay = 200
	}
	n.Later(w.UpTo(delay), func() {
		n.applying = false
		for n.applied < len(w.log.entries) {
			n.apply()
		}
		n.applyLater()
	})
}

func (n *node) apply() {
	w := n.w
	e := &w.log.entries[n.applied]
	n.applied++
	if err := n.Shard.Apply(n.Time(), uint64(n.applied), e.term, append([]byte(nil), e.data...)); err != nil {
		w.Fail("node %d: %v", n.index, err)
	}
	n.Flush()
	if w.Chance(5) {
		n.save()
	}
	if n.applied == len(w.log.entries) && w.Chance(10) && n.Shard.State().Hash() != w.log.tip.Hash() {
		w.Fail("node %d differs at entry %d:\n--- node\n%s--- replay\n%s", n.index, n.applied, n.Shard.State(), w.log.tip)
	}
}

// save takes a snapshot and checks that it restores to the same state.
func (n *node) save() {
	var b []byte
	_ = n.Shard.State().Capture().Write(func(piece []byte) error { b = append(b, piece...); return nil }) // fails only if the callback does
	st, err := txn.Restore(0, 1, b)
	if err != nil {
		n.w.Fail("snapshot of entry %d: %v", n.applied, err)
	}
	if err := st.Check(); err != nil {
		n.w.Fail("restored from the snapshot of entry %d: %v", n.applied, err)
	}
	if st.Hash() != n.Shard.State().Hash() {
		n.w.Fail("state restored from the snapshot at entry %d differs:\n--- before\n%s--- restored\n%s", n.applied, n.Shard.State(), st)
	}
	n.snapshot, n.snapshotAt = b, n.applied
}

// call sends one call to a service. The caller gets one response whatever happens to the call.
func (n *node) call(c *shard.Call) {
	w := n.w
	w.audit.called(n, c)
	w.Line("node %d: %s %s at %s, attempt %d", n.index, c.Phase, w.name(c.ID, c.Branch), c.Service, c.Attempt)
	over := false
	done := func(d shard.CallDone) {
		if !over {
			over = true
			d.ID, d.Branch, d.Phase, d.Attempt, d.Term = c.ID, c.Branch, c.Phase, c.Attempt, c.Term
			n.Step(&d)
		}
	}
	n.Later(w.opt.CallTimeoutUs, func() { done(shard.CallDone{Reason: "timeout", TimedOut: true}) })
	s, incarnation := w.service(c.Service), w.incarnation
	if d, intercepted := s.intercept(c); intercepted {
		n.Later(w.Around(ms), func() { done(d) })
		return
	}
	if c.Phase == shard.PhaseUndo && c.Attempt < 5 && w.Chance(w.opt.StuckPct) {
		s.hush(2 * minute)
	}
	copies := 1
	if !w.healed && w.Chance(w.opt.LossPct) {
		copies = 0
	} else if w.Chance(w.opt.DoublePct) {
		copies = 2
	}
	for range copies {
		delay := w.Around(2 * ms)
		if !w.healed && w.Chance(w.opt.LatePct) {
			delay = w.UpTo(5 * minute)
		}
		w.At(delay, func() {
			if s.silent() || s.hangsOn(c) {
				return
			}
			if incarnation != w.incarnation { // a service ignores the watermark of an earlier incarnation
				c.Forgotten = txnid.ID{}
			}
			d := s.serve(c)
			if w.healed || !w.Chance(w.opt.LossPct) {
				n.Later(w.Around(ms), func() { done(d) })
			}
		})
	}
}

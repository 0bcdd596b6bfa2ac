package actions

import (
	"strings"

	"github.com/assent-tx/assent/internal/core/txn"
)

// wal models the shard's log. It commits the current leader's proposals in order, after a delay.
type wal struct {
	w       *world
	entries []logged
	term    uint64
	leader  int
	tip     *txn.State // applies each entry immediately; replaced only when a backup is restored
	effects []txn.Effect

	inFlight []*proposal
	lastUs   int64
	stale    [][]byte // lost or duplicated proposals of earlier terms that may still be appended
}

type logged struct {
	term uint64
	data []byte
}

type proposal struct {
	data []byte
	void bool
}

func newLog(w *world) wal { return wal{w: w, tip: txn.New(0, 1)} }

// elect starts a new term. A random prefix of the previous leader's proposals is committed first.
func (l *wal) elect(to int) {
	w := l.w
	from := w.nodes[l.leader]
	kept := int(w.UpTo(int64(len(l.inFlight))))
	for i, p := range l.inFlight {
		p.void = true
		if i < kept {
			l.commit(p.data)
		}
		if w.Chance(30) {
			l.stale = append(l.stale, p.data)
		}
	}
	l.inFlight = nil
	l.term++
	l.leader = to
	term := l.term
	if old := from.term; old != 0 {
		from.Later(w.UpTo(2*second), func() {
			if from.term == old {
				from.follow()
			}
		})
	}
	lead := func() {
		n := w.nodes[to]
		if l.term != term {
			return
		}
		if n.Shard == nil {
			n.start()
		}
		n.lead(term)
	}
	w.At(w.UpTo(200*ms), lead)
	for _, e := range l.stale {
		w.At(w.Around(second), func() { l.commit(e) })
	}
	l.stale = nil
}

func (l *wal) propose(n *node, entry []byte) {
	w := l.w
	if n.index != l.leader || n.term != l.term {
		if !w.healed && w.Chance(50) {
			l.stale = append(l.stale, entry)
		}
		return
	}
	w.strike(n)
	p := &proposal{data: entry}
	l.inFlight = append(l.inFlight, p)
	l.lastUs = max(l.lastUs, w.NowUs()+w.UpTo(l.w.opt.AppendUs))
	w.At(l.lastUs-w.NowUs(), func() {
		if !p.void {
			l.inFlight = l.inFlight[1:]
			l.commit(entry)
		}
	})
}

// loseSome drops some in-flight proposals and reports whether it dropped any. Later ones may still commit.
func (l *wal) loseSome() bool {
	var kept []*proposal
	for _, p := range l.inFlight {
		p.void = l.w.Chance(60)
		if !p.void {
			kept = append(kept, p)
		}
	}
	lost := len(kept) < len(l.inFlight)
	l.inFlight = kept
	return lost
}

// commit makes an entry durable.
func (l *wal) commit(data []byte) {
	w := l.w
	l.entries = append(l.entries, logged{l.term, data})
	l.effects = l.effects[:0]
	if err := w.ApplyTo(l.tip, uint64(len(l.entries)), l.term, data, &l.effects); err != nil {
		w.Fail("entry %d: %v", len(l.entries), err)
	}
	if err := l.tip.Check(); err != nil {
		w.Fail("state at entry %d: %v\n%s", len(l.entries), err, l.tip)
	}
	lines, err := txn.Describe(data)
	if err != nil {
		w.Fail("entry %d: %v", len(l.entries), err)
	}
	computed, _, _ := txn.Header(data)
	w.Line("entry %d of term %d, made in %d: %s", len(l.entries), l.term, computed, w.short(strings.Join(lines, "; ")))
	if computed == l.term {
		w.audit.recorded(lines, l.effects)
	} else {
		w.Hit(Stale)
	}
	for _, n := range w.nodes {
		if n != nil {
			n.applyLater()
		}
	}
}

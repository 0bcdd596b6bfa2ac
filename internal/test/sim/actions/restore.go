package actions

import (
	"slices"

	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

// A restore rewinds the log and the auditor's records to a backup. The services keep everything that the
// old cluster did after the backup, and the old cluster's calls may still arrive.

type backup struct {
	snapshot []byte
	entries  int
	books    []book // one for each job that existed at the time
}

// planRestore schedules a backup and, some time later, its restore. A run has at most two restores.
func (w *world) planRestore() {
	if w.opt.RestoreUs == 0 || w.incarnation > 2 {
		return
	}
	w.At(200*ms+w.Around(w.opt.RestoreUs), func() {
		if !w.log.tip.Booted() {
			return
		}
		b := w.backUp()
		w.At(w.Around(w.opt.RestoreUs), func() {
			if !w.healed {
				w.restore(b)
				w.planRestore()
			}
		})
	})
}

func (w *world) backUp() *backup {
	b := &backup{entries: len(w.log.entries)}
	_ = w.log.tip.Capture().Write(func(piece []byte) error { b.snapshot = append(b.snapshot, piece...); return nil }) // fails only if the callback does
	for _, j := range w.jobs {
		c := j.book
		c.answered, c.doubted, c.ended = slices.Clone(c.answered), slices.Clone(c.doubted), slices.Clone(c.ended)
		b.books = append(b.books, c)
	}
	return b
}

func (w *world) restore(b *backup) {
	w.incarnation++
	hold := w.Chance(50)
	w.Hit(Restored)
	w.Line("restored from entry %d, hold: %t", b.entries, hold)
	cluster, _ := w.log.tip.Cluster()
	snapshot, _, err := txn.Reincarnate(0, 1, b.snapshot, txn.Reincarnation{Cluster: cluster, Incarnation: w.incarnation, ExpireMs: w.time().WallMs, Hold: hold})
	if err == nil {
		w.log.tip, err = txn.Restore(0, 1, snapshot)
	}
	if err != nil {
		w.Fail("restore: %v", err)
	}
	for _, p := range w.log.inFlight {
		p.void = true
	}
	w.log.entries, w.log.inFlight, w.log.stale = w.log.entries[:b.entries], nil, nil
	for _, n := range w.nodes {
		n.life++
		n.snapshot, n.snapshotAt = snapshot, b.entries
		n.start()
	}
	for _, s := range w.services {
		s.below = txnid.ID{}
	}
	w.audit = newAuditor(w)
	w.audit.held = hold
	clear(w.waiting)
	for i, j := range w.jobs {
		old := newBook(len(j.parts))
		if i < len(b.books) {
			old = b.books[i]
		}
		j.rewind(old)
	}
	w.log.elect(w.IntN(2))
}

// rewind resets a job's record to its state in the backup. Operators' changes at the services remain.
func (j *job) rewind(old book) {
	old.settled, old.dropped = j.settled, j.dropped
	j.book, j.gone = old, true
	if j.decision != sim.Undecided {
		return
	}
	t := j.w.log.tip.Get(j.id)
	j.forked, j.mustList, j.listed = true, t != nil && t.Undoable(), false
	for i := range j.parts {
		j.parts[i].byHand = true // the old cluster may have done anything to it
	}
}

// checkHold fails if a held shard begins, decides or forgets a transaction.
func (a *auditor) checkHold(e *txn.Effect) {
	switch {
	case !a.held:
	case e.Kind == txn.EffectHoldReleased:
		a.held = false
		a.w.Hit(Released)
	case e.Kind == txn.EffectBegan, e.Kind == txn.EffectDecided, e.Kind == txn.EffectForgotten:
		a.w.Fail("%s changes while the shard is held", a.w.short(e.ID.String()))
	}
}

// finalForked checks a transaction that the old and the restored cluster may have ended differently. If
// the backup contained an undoable action of it, either its effects must match its outcome or it must have
// been listed as a hazard. For other transactions, the backup gives no way to detect a divergence.
func (a *auditor) finalForked(j *job) {
	for i := range j.parts {
		if !j.mustList || j.fits(i) {
			continue
		}
		if a.w.Hit(Diverged); !j.listed {
			a.w.Fail("%s is decided: %s, which does not fit %s, and it was never listed", a.w.short(j.id.String()), j.decision, a.w.name(j.id, uint32(i)))
		}
	}
}

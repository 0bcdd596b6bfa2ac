package actions

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// A restore rewinds the log and the auditor's records to a backup. The services keep everything that the
// old cluster did after the backup, and the old cluster's calls may still arrive.

type backup struct {
	snapshot []byte
	entries  int
	books    []book // one for each job that existed at the time
}

// backedUp describes a transaction that is undecided in a backup.
type backedUp struct {
	branches int
	undoable bool
	unsealed bool // it is interactive, and the backup does not show the request to commit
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
	// fails only if the callback does
	_ = w.log.tip.Capture().Write(func(piece []byte) error { b.snapshot = append(b.snapshot, piece...); return nil })
	for _, j := range w.jobs {
		c := j.book
		c.answered, c.doubted, c.ended = slices.Clone(c.answered), slices.Clone(c.doubted), slices.Clone(c.ended)
		b.books = append(b.books, c)
	}
	return b
}

func (w *world) restore(b *backup) {
	w.incarnation++
	paused := w.Chance(50)
	w.Hit(Restored)
	w.Line("restored from entry %d, paused: %t", b.entries, paused)
	cluster, _ := w.log.tip.Cluster()
	change := txn.RestoreOptions{Cluster: cluster, Incarnation: w.incarnation, ExpireMs: w.time().WallMs, Pause: paused}
	snapshots, err := txn.RestoreSnapshots(change, b.snapshot)
	if err == nil {
		w.log.tip, err = txn.Restore(0, 1, snapshots[0])
	}
	if err != nil {
		w.Fail("restore: %v", err)
	}
	for _, p := range w.log.inFlight {
		p.void = true
	}
	w.log.entries, w.log.inFlight, w.log.stale = w.log.entries[:b.entries], nil, nil
	for _, n := range w.nodes {
		n.Stop()
		n.snapshot, n.snapshotAt = snapshots[0], b.entries
		n.start()
	}
	for _, s := range w.services {
		s.below = txnid.ID{}
	}
	w.audit = newAuditor(w)
	w.audit.paused = paused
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
	j.forked, j.listed, j.inBackup = true, false, nil
	if t != nil {
		j.inBackup = &backedUp{branches: len(t.Branches), undoable: t.Undoable(), unsealed: t.Interactive && t.Status == txn.Active}
	}
	if t != nil && t.Interactive && j.w.Chance(70) {
		j.retryCommit(10)
	}
	for i := range j.parts {
		j.parts[i].byHand = true // the old cluster may have done anything to it
	}
}

// checkPause fails if a paused shard begins, decides or forgets a transaction.
func (a *auditor) checkPause(e *txn.Effect) {
	switch {
	case !a.paused:
	case e.Kind == txn.EffectPauseEnded:
		a.paused = false
		a.w.Hit(Released)
	case e.Kind == txn.EffectBegan, e.Kind == txn.EffectDecided, e.Kind == txn.EffectForgotten:
		a.w.Fail("%s changes while the shard is paused", a.w.short(e.ID.String()))
	}
}

// retryCommit repeats a client's request to commit, whose response was lost with the old cluster.
func (j *job) retryCommit(attempts int) {
	w := j.w
	w.At(w.Around(100*ms), func() {
		w.ask(func(token shard.Token) shard.Event {
			return &shard.Seal{Token: token, ID: j.id, Wait: shard.WaitDecided}
		})
		if attempts > 1 {
			j.retryCommit(attempts - 1)
		}
	})
}

// checkRestored checks a change to a transaction that was undecided in the backup.
func (a *auditor) checkRestored(j *job, t *txn.Txn) {
	w, name := a.w, a.w.short(j.id.String())
	switch {
	case j.inBackup == nil:
	case t.ReportedStatus() == txn.Aborted && t.Resolution == "":
		w.Fail("%s is reported as aborted, so agents roll back what the old cluster may have committed", name)
	case j.decision != sim.Commit || !j.inBackup.unsealed:
	case j.parts[0].kind != txn.Check || j.answered[0] == 0:
		w.Fail("%s commits without a check, although the backup may lack some of its steps", name)
	default:
		w.Hit(RestoredChecked)
	}
}

// finalForked checks a transaction that the old and the restored cluster may have ended differently. If the backup
// has it, the branches that the backup knows must have ended, and its effects must match its outcome unless it was
// listed as a hazard. Nothing can be detected for a transaction that began after the backup.
func (a *auditor) finalForked(j *job) {
	w := a.w
	if j.inBackup == nil {
		return
	}
	for i := range j.parts {
		p := &j.parts[i]
		if i < j.inBackup.branches && p.kind == 0 && p.service.row(j.id, uint32(i)).outcome == sim.Prepared {
			w.Fail("%s stays prepared after the restore", w.name(j.id, uint32(i)))
		}
		// An unlisted commit has a yes from every prepared branch, so only an operator can have changed one.
		if j.fits(i) || j.decision == sim.Commit && !j.inBackup.undoable && !j.inBackup.unsealed {
			continue
		}
		w.Hit(Diverged)
		if !j.listed {
			w.Fail("%s has decision %s, which contradicts %s, but was never listed", w.short(j.id.String()), j.decision, w.name(j.id, uint32(i)))
		}
	}
}

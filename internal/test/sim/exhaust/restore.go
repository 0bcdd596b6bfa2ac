package exhaust

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// A restore stops the cluster, and rewinds the log and the oracle's records to a backup. Clients, databases and
// participants keep their state, and the old cluster's calls may still arrive. A branch accepts those calls until the
// restored cluster has called it.
//
// The backup may be from any moment. The ids that it lacks are expired, or just unknown if the restore was prepared early.

type backup struct {
	snapshot []byte
	entries  int
	facts    []fact
}

// earlyMs is how long before the first id an early restore is prepared. The ids are then unknown instead of expired.
const earlyMs = 60_000

func (w *world) restoreChoices(add func(choiceKind, int, int, int)) {
	switch {
	case !w.cfg.Restore || w.restored != nil:
	case w.backup == nil:
		add(backUp, 0, 0, 0)
	case w.sent(len(w.ids) - 1):
		add(restore, 0, 0, 0)
		if !w.backup.facts[0].begun {
			add(restoreEarly, 0, 0, 0)
		}
	}
}

// mayResubmit excludes a known violation. After an early restore, an id whose client has the old cluster's mark can
// begin again. The restored cluster may then abort it before READY, and so without a check. The driver's
// checkResubmission prevents that, but only once the client has committed.
func (w *world) mayResubmit(t int) bool {
	f := &w.facts[t]
	return !f.rewound || f.begun || w.tip.Expired(w.ids[t]) || w.locals[t].stage == awaitsMark
}

func (w *world) backUp() {
	w.backup = &backup{snapshot: snapshotOf(w.tip), entries: len(w.log), facts: slices.Clone(w.facts)}
}

// restore starts a new cluster, in which the ids up to expireMs cannot begin.
func (w *world) restore(expireMs uint64) {
	b := w.backup
	snapshots, err := txn.RestoreSnapshots(txn.RestoreOptions{Cluster: cluster, Incarnation: 2, ExpireMs: expireMs}, b.snapshot)
	w.unless(err == nil, "restore: %v", err)
	b.snapshot = snapshots[0]
	w.backup, w.restored = nil, b
	w.tip = w.load(b.snapshot)
	w.log, w.stale = w.log[:b.entries], nil
	w.facts = b.facts
	for t := range w.facts {
		f := &w.facts[t]
		f.rewound = f.decision == sim.Undecided
		f.undecidedInBackup = f.rewound && f.begun
	}
	for i := range w.nodes {
		w.gone(i)
		w.nodes[i] = nil
	}
	for _, c := range w.calls {
		c.replaced = true
	}
	w.start(0)
	w.lead(0)
	w.commit()
}

func snapshotOf(st *txn.State) (snapshot []byte) {
	_ = st.Capture().Write(func(b []byte) error { // fails only if the callback does
		snapshot = append(snapshot, b...)
		return nil
	})
	return snapshot
}

func (w *world) load(snapshot []byte) *txn.State {
	st, err := txn.Restore(0, 1, snapshot)
	w.unless(err == nil, "a snapshot cannot be read: %v", err)
	return st
}

// heldByLostVote reports whether messages wait for an operator because the backup lacks a read-only vote. That branch
// gets a commit, which its participant does not know.
func (w *world) heldByLostVote(id txnid.ID) bool {
	t := w.named[id]
	readOnly := slices.ContainsFunc(w.rows[t], func(r row) bool { return r.vote == shard.VoteReadOnly })
	return readOnly && w.facts[t].undecidedInBackup && w.tip.Get(id).MessagesHeld()
}

// restsRewound is rests for a transaction whose decision the backup lacks. If the backup lacks all of it, nothing
// can run or undo its actions.
//
// A branch may stay prepared only if its mark may have been cleaned up. A transaction from the backup must end as its client did,
// or else be a hazard.
func (w *world) restsRewound(t int) {
	f, l := &w.facts[t], &w.locals[t]
	truth := sim.Abort
	if l.stage == committedLocally {
		truth = sim.Commit
	}
	fits := f.decision == truth
	for b, r := range w.rows[t] {
		w.unless(!r.outcome.InDoubt() || !f.begun && l.row == "" && l.belowWatermark,
			"branch %d of t%d stays prepared although its database knows the outcome", b+1, t+1)
		if a := w.cfg.Work[t].Actions[b]; a != nil && !r.outcome.FitsAction(a.Kind, truth) {
			w.unless(!f.begun || truth == sim.Abort || w.heldByLostVote(w.ids[t]),
				"t%d has committed, but its action %d is %s", t+1, b+1, r.outcome)
			fits = false
		}
	}
	w.unless(fits || !f.begun || w.tip.Get(w.ids[t]).Hazard(), "t%d differs from its local transaction, but is no hazard", t+1)
}

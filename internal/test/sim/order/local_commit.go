package order

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/sim"
)

// This file adds transactions with decided_by. Their clients write to the ledger, and may pause or die between any two
// steps. The ledger, the bank and the clients keep running across a restore.

// bank has a prepared branch and an undoable action of these transactions.
const bank = "bank"

var (
	localSituations sim.Situations

	lateMarkFailed   = localSituations.New("a mark failed because the check had come first")
	checkFoundOpen   = localSituations.New("a check found the local transaction open")
	markUndone       = localSituations.New("a client requested the commit after it had undone its mark")
	rollbackTooLate  = localSituations.New("a transaction committed although its rollback was requested")
	abortedUnready   = localSituations.New("a transaction with decided_by aborted before READY")
	committedUnready = localSituations.New("a transaction committed whose READY the backup lacked")
	committedNoLocks = localSituations.New("a transaction committed whose locks the backup lacked")
)

// localCommit is the part of a job with decided_by.
type localCommit struct {
	marked            bool // its local transaction has run the mark, and is open
	rollbackRequested bool
	readsOnly         bool        // its prepared branch votes read_only
	debit, charge     sim.Outcome // its branches at the bank
	// lacksReady and lacksLocks describe it in a backup that was restored.
	lacksReady, lacksLocks bool
	// placedInBackup is true if it had a ticket in that backup, or lacked only its client's request for one (lacksOrder).
	placedInBackup, lacksOrder bool

	row         rowUse
	respondedAt uint64 // the event at which a client that reserves first got its mark
	// ordered is true once that client has its place. skipsOrder is true if it runs its mark without asking.
	ordered, skipsOrder bool
}

// RunLocalCommits runs one seed in which most transactions have decided_by.
func RunLocalCommits(seed uint64, lines *sim.Lines) sim.Result {
	w := newWorld(seed, lines)
	w.opt.LocalCommits, w.opt.Restore = true, w.Chance(60)
	return w.Run(w.run)
}

func (w *world) submitLocal(j *job) {
	j.local, j.checked, j.votesNo = &localCommit{readsOnly: w.Chance(10)}, false, w.Chance(8)
	j.timeoutMs = sim.Pick[uint32](w.Dice, 30, 300, 5000, 5000)
	j.add(bank, nil)
	if w.Chance(30) {
		j.add(bank, &txn.Action{Name: "charge", Kind: txn.Undoable, InOrder: true})
	}
	w.addMessages(j)
	j.add(ledger, &txn.Action{Name: "check", Kind: txn.Check})
	c := &txn.Begin{ID: j.id, TimeoutMs: j.timeoutMs, Branches: j.branches, LocalIdleMs: 400}
	if w.Chance(70) {
		w.lockRows(j)
	}
	j.local.row = sim.Pick(w.Dice, noRow, writesFirst, reservesFirst, reservesFirst)
	c.OrderLater = j.local.row == reservesFirst
	if j.local.row == writesFirst {
		w.lockRow(j, func() { w.requestMark(j, c) })
	} else {
		w.requestMark(j, c)
	}
}

func (w *world) requestMark(j *job, c *txn.Begin) {
	w.request(j, func(token shard.Token) shard.Event {
		c.Locks, c.Foreign = w.planLocks(j)
		return &shard.Submit{Token: token, ID: j.id, Begin: txn.AppendBegin(nil, c), Wait: shard.WaitDecided}
	}, func(v *shard.View) {
		switch {
		case v.MarkToken == "":
			w.unlockRow(j)
		case j.local.row == reservesFirst:
			w.runFunction(j)
		default:
			w.receiveMark(j)
		}
	})
	if w.Chance(15) { // by an operator, who knows nothing of the local transaction
		w.At(w.Around(100*ms), func() { w.requestEnd(j, false) })
	}
}

// pauseUs returns the time between two steps of a client, which is sometimes frozen.
func (w *world) pauseUs() int64 { return w.UpTo(sim.Pick[int64](w.Dice, ms, ms, 20*ms, second)) }

func (w *world) receiveMark(j *job) {
	if w.opt.FailoverUs > 0 && w.fault(15) {
		w.home(j.id).elect()
	}
	if w.Chance(5) { // the client dies
		w.unlockRow(j)
		return
	}
	w.At(w.pauseUs(), func() {
		if j.local.row != noRow && !w.holdsRow(j) { // it has given up
			return
		}
		if j.localRefused {
			w.Hit(lateMarkFailed)
			w.unlockRow(j)
			w.requestEnd(j, false)
			return
		}
		j.local.marked = true
		w.At(w.pauseUs(), func() { w.endLocal(j) })
	})
}

func (w *world) endLocal(j *job) {
	j.local.marked, j.localCommitted = false, w.Chance(85)
	if j.localCommitted {
		j.writtenAt = w.Taken()
		w.committedRow(j)
	}
	w.unlockRow(j)
	if w.Chance(25) { // the client dies
		return
	}
	commit := w.Chance(80) // whatever has happened, since its word must not count
	if commit && !j.localCommitted {
		w.Hit(markUndone)
	}
	w.At(w.pauseUs(), func() { w.requestEnd(j, commit) })
}

func (w *world) requestEnd(j *job, commit bool) {
	j.local.rollbackRequested = j.local.rollbackRequested || !commit
	w.once(j.id, func(token shard.Token) shard.Event {
		if commit {
			return &shard.Seal{Token: token, ID: j.id, Wait: shard.WaitDecided}
		}
		return &shard.Rollback{Token: token, ID: j.id}
	}, nil)
}

func (w *world) serveLocalCheck(j *job) shard.ResponseKind {
	if j.local.marked {
		w.Hit(checkFoundOpen)
		return shard.Indefinite
	}
	j.localRefused = !j.localCommitted
	switch {
	case w.fault(15): // the response is lost
		return shard.Indefinite
	case j.localCommitted:
		return shard.ReportsCommitted
	}
	return shard.ReportsRolledBack
}

func (w *world) serveBank(j *job, c *shard.Call) (answer shard.ResponseKind) {
	l := j.local
	if c.Action == "" {
		answer, l.debit = l.debit.Told(c.Phase)
	} else {
		answer, l.charge = l.charge.Acted(c.Phase)
	}
	switch {
	case answer != shard.Indefinite:
	case c.Action != "":
		answer, l.charge = shard.Executed, sim.Done
	case j.votesNo:
		answer, l.debit = shard.VoteNo, sim.Refused
	case l.readsOnly:
		answer, l.debit = shard.VoteReadOnly, sim.ReadOnly
	default:
		answer, l.debit = shard.VoteYes, sim.Prepared
	}
	if w.fault(15) { // the response is lost
		return shard.Indefinite
	}
	return answer
}

func (w *world) auditLocalDecision(j *job, t *txn.Txn) {
	switch l := j.local; {
	case t.Abort != nil && j.localCommitted:
		w.Fail("%s aborted with %s after its client had committed", j.id, t.Abort.Reason)
	case t.Abort != nil && t.Abort.Reason != reason.CheckRefused:
		w.Hit(abortedUnready)
	case t.Abort != nil:
	case !j.localCommitted:
		w.Fail("%s committed without its local transaction", j.id)
	case l.lacksOrder:
		w.Hit(ticketedAtRestore)
	case l.lacksLocks:
		w.Hit(committedNoLocks)
	case l.lacksReady:
		w.Hit(committedUnready)
	case l.rollbackRequested:
		w.Hit(rollbackTooLate)
	}
}

// auditLocalEnd checks that the bank agrees with the ledger. Only an operator can end what a backup lacks.
func (w *world) auditLocalEnd(j *job) {
	t, l := w.home(j.id).state.Get(j.id), j.local
	if t == nil {
		return
	}
	debited := l.debit == sim.Committed || l.debit == sim.ReadOnly && j.localCommitted
	// The old cluster may have started an action that the backup does not show. That must be a hazard.
	chargeFits := !t.Undoable() || (l.charge == sim.Done) == j.localCommitted || t.Restored && !j.localCommitted
	if (t.Abort == nil) != j.localCommitted || debited != j.localCommitted || l.debit.InDoubt() || !chargeFits {
		w.Fail("%s is %s, its debit %s and its charge %s, but its local commit is %t", j.id, t.Status, l.debit, l.charge, j.localCommitted)
	}
	// If the old cluster has undone a charge, the bank refuses the restored cluster's retries. Only that branch may be a hazard.
	doubted := w.incarnation > 1 && l.charge == sim.Undone && t.Branches[1].Action.Progress == txn.Doubted
	unexpected := t.Hazard() && !doubted
	for i := range t.Branches {
		unexpected = unexpected || i != 1 && t.Branches[i].Hazard()
	}
	if unexpected && !t.UndecidedInBackup {
		w.Fail("%s is a hazard without a restore", j.id)
	}
}

package single

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/sim"
)

// This file audits the contents of the log.

// proposed inspects an entry as it is proposed. It reports whether the entry contains a LEAD, and whether
// it decides a transaction or acknowledges a decision.
func (a *auditor) proposed(entry []byte) (lead, decides bool) {
	_, cmds := decode(entry)
	if len(cmds) > 1 {
		a.w.Hit(CommandsBatched)
	}
	for i := range cmds {
		c := &cmds[i]
		switch c.kind {
		case cmdLead:
			lead = true
		case cmdAck:
			decides = true
		case cmdCommit:
			decides = true
			a.rec(c.id).commitProposed = true
		case cmdAbort:
			decides = true
			if c.reason == string(reason.Timeout) || c.reason == string(reason.LockTimeout) {
				a.rec(c.id).timeoutProposed = true
			}
		}
	}
	if !lead && !a.h.sh.Leading() {
		a.w.Fail("a follower proposes")
	}
	return lead, decides
}

// durable checks an entry as it becomes durable, by comparing the oracle's state before and after apply.
func (a *auditor) durable(index uint64, e *logged, apply func()) {
	st := a.h.log.oracle
	computed, cmds := decode(e.data)
	type was struct {
		status  txn.Status
		known   bool
		granted bool
	}
	before := make([]was, len(cmds))
	for i := range cmds {
		if t := st.Get(cmds[i].id); t != nil {
			before[i] = was{t.Status, true, t.Token > 0}
		}
	}
	w0, live0, registry0 := st.Watermark(), st.Live(), st.RegistryVersion()
	apply()
	if st.Watermark() < w0 {
		a.w.Fail("watermark decreased from %d to %d", w0, st.Watermark())
	}
	if computed != e.term {
		for i := range cmds {
			t := st.Get(cmds[i].id)
			if (t != nil) != before[i].known || t != nil && t.Status != before[i].status {
				a.w.Fail("an entry computed in term %d and appended in term %d changed %s", computed, e.term, short(cmds[i].id))
			}
		}
		if st.Live() != live0 || st.RegistryVersion() != registry0 || st.Watermark() != w0 {
			a.w.Fail("an entry computed in term %d and appended in term %d changed the state", computed, e.term)
		}
		return
	}
	forgot := false
	for i := range cmds {
		c := &cmds[i]
		switch c.kind {
		case cmdBegin:
			a.begun(c, index, w0)
		case cmdCommit:
			a.commits(c, index)
		case cmdAbort:
			a.aborts(c, index, before[i].granted && before[i].status == txn.Preparing, cmds[i+1:])
		case cmdAck:
			a.acks(c, forgot)
		case cmdSettle:
			a.settles(c, index)
		case cmdForget:
			forgot = true
		case cmdDrainService:
			if v := st.Service(c.name); v != nil && v.Draining {
				a.drained[c.name] = v.Generation
			}
		case cmdRemoveService:
			if st.Service(c.name) == nil && !a.removed[c.name] {
				for _, r := range a.live {
					if r.branch(c.name) != nil && !r.over() {
						a.w.Fail("service %s is removed while %s is open there", c.name, short(r.id))
					}
				}
				a.removed[c.name] = true
				a.w.Hit(ServiceRemoved)
			}
		case cmdPutService:
			if a.removed[c.name] && st.Service(c.name) != nil {
				a.removed[c.name] = false
				a.w.Hit(ServiceRegisteredAgain)
			}
		case cmdResolve:
			if r := a.rec(c.id); r.marked() && !r.resolved && r.over() {
				r.resolved = true
				a.w.Hit(HazardResolved)
			}
		}
	}
	for i := range cmds {
		if !cmds[i].id.IsZero() {
			a.agree(a.rec(cmds[i].id), st.Get(cmds[i].id), forgot)
		}
	}
	if forgot {
		for _, r := range a.order {
			a.agree(r, st.Get(r.id), true)
		}
	}
	a.wounded(a.h.log.effects)
	a.settleLive(index)
}

// wounded forgets the waits of the transactions that an entry has wounded. Within one entry, a waiter can get its key, lose it
// to a wound, and queue for it again behind a younger transaction. The state afterwards looks as if it had been overtaken.
func (a *auditor) wounded(effects []txn.Effect) {
	for i := range effects {
		if e := &effects[i]; e.Kind == txn.EffectWounded {
			a.rec(e.ID).waitKey = ""
		}
	}
}

func (a *auditor) begun(c *command, index, w0 uint64) {
	r, t := a.rec(c.id), a.h.log.oracle.Get(c.id)
	if r.begun || r.decision != sim.Undecided {
		return // agree checks that this BEGIN had no effect
	}
	if t == nil || t.NeverBegun {
		return // the BEGIN was rejected
	}
	if c.id.UnixMs() <= w0 {
		a.w.Fail("%s begins below the watermark %d", short(c.id), w0)
	}
	r.begun, r.beginIndex, r.digest, r.onePhase = true, index, c.digest, c.onePhase
	r.work = a.w.clients.byDigest[c.digest]
	r.wasActive, r.needs, r.beganMs = true, c.needs, t.BeganMs
	for _, b := range c.branches {
		if gen, ok := a.drained[b.service]; ok && b.generation <= gen {
			a.w.Fail("%s began at service %s, generation %d, which is draining", short(c.id), b.service, b.generation)
		}
		r.branches = append(r.branches, branchBook{cmdBranch: b})
	}
	a.live = append(a.live, r)
}

func (a *auditor) commits(c *command, index uint64) {
	r := a.rec(c.id)
	if !r.begun || r.decision != sim.Undecided {
		return
	}
	if int(c.enlisted) != len(r.branches) || len(c.yes)+len(c.ro) != len(r.branches) {
		a.w.Fail("COMMIT of %s counts %d branches, %d yes and %d read-only of %d",
			short(r.id), c.enlisted, len(c.yes), len(c.ro), len(r.branches))
	}
	r.decision, r.decisionIndex = sim.Commit, index
	a.w.aim(a.h)
	if r.timeoutProposed {
		a.w.Hit(CommitBeatAbort)
	}
	if r.onePhase {
		a.w.Hit(OnePhaseCommitted)
		if r.revokedIndex > 0 {
			a.w.Hit(OnePhaseRevokedTooLate)
		}
	} else {
		a.w.Hit(TwoPhaseCommitted)
	}
	for _, i := range c.yes {
		b := &r.branches[i]
		b.listed = true
		if b.vote != shard.VoteYes && !b.defect {
			a.w.Fail("COMMIT of %s: %s never voted yes", short(r.id), b.service)
		}
	}
	for _, i := range c.ro {
		b := &r.branches[i]
		if b.vote != shard.VoteReadOnly && !b.defect {
			a.w.Fail("COMMIT of %s: %s never voted read_only", short(r.id), b.service)
		}
		a.unhold(b.service, r)
	}
}

// aborts processes an ABORT. preparing is the transaction's state before the entry, and later has the rest of the entry.
func (a *auditor) aborts(c *command, index uint64, preparing bool, later []command) {
	r, t := a.rec(c.id), a.h.log.oracle.Get(c.id)
	if r.decision != sim.Undecided || t == nil || t.Abort == nil {
		if r.begun && r.onePhase && preparing && c.reason == string(reason.LockTimeout) {
			a.w.Hit(OnePhaseTimeoutMetGrant)
		}
		if t != nil && t.Revoked != nil && r.revokedIndex == 0 {
			r.revokedIndex = index
		}
		return
	}
	if r.begun && r.onePhase && preparing {
		// The oracle shows the state after the whole entry, so the abort may be the work of a later command.
		if !c.refused && slices.ContainsFunc(later, r.abortsInOnePhase) {
			return
		}
		if b := &r.branches[0]; !c.refused || b.effects > 0 && !b.defect {
			a.w.Fail("one-phase transaction %s aborted by %s although its participant may have committed", short(r.id), c.reason)
		}
	}
	r.decision, r.decisionIndex = sim.Abort, index
	switch {
	case c.refused && c.reason == string(reason.VotedNo):
		a.w.Hit(OnePhaseRefused)
	case c.refused && r.revokedIndex > 0:
		a.w.Hit(OnePhaseRevoked)
	case c.refused:
		a.w.Hit(OnePhaseUnreached)
	case c.reason == string(reason.VotedNo):
		a.w.Hit(VotedNo)
	case c.reason == string(reason.Timeout):
		a.w.Hit(PrepareTimedOut)
	case c.reason == string(reason.LockTimeout):
		a.w.Hit(LockTimedOut)
	case c.reason == string(reason.ClientRollback) && r.begun:
		a.w.Hit(RollbackDone)
	}
	if r.commitProposed && strings.HasSuffix(c.reason, "TIMEOUT") {
		a.w.Hit(AbortBeatCommit)
	}
	for i := range r.branches {
		if r.branches[i].vote == shard.VoteReadOnly {
			a.unhold(r.branches[i].service, r)
		}
	}
}

// abortsInOnePhase reports whether a command may abort r while its one-phase prepare could be in flight.
func (r *record) abortsInOnePhase(c command) bool {
	return c.id == r.id && (c.kind == cmdAbort && c.refused || c.kind == cmdSettle && !c.committed && r.revokedIndex > 0)
}

// acks processes an ACK. afterForget is true if a FORGET precedes it in its entry.
func (a *auditor) acks(c *command, afterForget bool) {
	r := a.rec(c.id)
	if int(c.branch) >= len(r.branches) || r.decision == sim.Undecided {
		a.w.Fail("acknowledgement of %s branch %d, which has no decision", short(c.id), c.branch+1)
	}
	b := &r.branches[c.branch]
	if b.settled {
		status := txn.BranchStatus(c.status)
		forgotten := r.forgotten || afterForget && a.h.log.oracle.Get(r.id) == nil
		a.answersLate(r, b, status == txn.BranchHazardCommitted || status == txn.BranchDone && r.decision == sim.Commit, forgotten)
		return
	}
	if b.acked {
		return
	}
	b.acked = true
	switch txn.BranchStatus(c.status) {
	case txn.BranchDone:
		switch p := a.w.part(b.service); {
		case b.defect:
		case r.decision == sim.Commit && b.effects != 1:
			a.w.Fail("commit of %s acknowledged at %s, which has %d effects", short(r.id), b.service, b.effects)
		case r.decision == sim.Abort && p.rows[r.id] != nil && (p.rows[r.id].outcome == sim.Prepared || p.rows[r.id].outcome == sim.Committed):
			a.w.Fail("rollback of %s acknowledged at %s, which still has it", short(r.id), b.service)
		}
		return
	case txn.BranchHazardUnknown:
		a.w.Hit(HazardUnknown)
	case txn.BranchHazardCommitted:
		a.w.Hit(HazardCommitted)
	case txn.BranchHazardRolledBack:
		a.w.Hit(HazardRolledBack)
	default:
		a.w.Fail("acknowledgement of %s with fate %d", short(r.id), c.status)
	}
	if !b.defect {
		a.w.Fail("hazard recorded for %s at %s, which follows the protocol", short(r.id), b.service)
	}
	b.hazard = true
	a.hazards = append(a.hazards, r)
}

// over reports whether every branch has ended according to the auditor's records.
func (r *record) over() bool {
	if r.decision == sim.Undecided {
		return false
	}
	for i := range r.branches {
		if r.awaits(&r.branches[i]) {
			return false
		}
	}
	return true
}

// awaits reports whether the transaction is undecided or branch b has yet to acknowledge the decision.
func (r *record) awaits(b *branchBook) bool {
	owes := r.decision == sim.Commit && b.listed && !r.onePhase ||
		r.decision == sim.Abort && b.execs > 0 && b.vote != shard.VoteNo && !r.onePhase
	return r.decision == sim.Undecided || owes && !b.acked
}

// agree compares a transaction in the replicated state with the auditor's record of it.
func (a *auditor) agree(r *record, t *txn.Txn, forgot bool) {
	if r.forgotten {
		if t != nil {
			a.w.Fail("%s reappeared after it was forgotten", short(r.id))
		}
		return
	}
	if t == nil {
		if !r.begun && r.decision == sim.Undecided {
			return
		}
		switch {
		case !forgot:
			a.w.Fail("the record of %s is lost", short(r.id))
		case !r.over():
			a.w.Fail("%s is forgotten before every branch has acknowledged", short(r.id))
		case r.marked() && !r.resolved:
			a.w.Fail("the hazard of %s is forgotten unresolved", short(r.id))
		case !a.h.log.oracle.TimestampExpired(r.id):
			a.w.Fail("%s is forgotten above the watermark: it could begin again", short(r.id))
		}
		r.forgotten, r.ended = true, true
		return
	}
	switch {
	case !r.begun && r.decision == sim.Undecided:
		a.w.Fail("%s has a record that no command created", short(r.id))
	case r.begun == t.NeverBegun:
		a.w.Fail("%s: begun %v in the log, never begun %v in the state", short(r.id), r.begun, t.NeverBegun)
	case (r.decision != sim.Undecided) != t.Status.Decided(), r.decision != sim.Undecided && (r.decision == sim.Abort) != (t.Abort != nil):
		a.w.Fail("%s is %s, but the first terminal record of the log says otherwise (%d)", short(r.id), t.Status, r.decision)
	case t.Status.Ended() && !r.over():
		a.w.Fail("%s ended before every branch has acknowledged", short(r.id))
	}
	for i := range r.branches {
		if r.branches[i].hazard && !t.Branches[i].Hazard() {
			a.w.Fail("the hazard of %s at %s is gone", short(r.id), r.branches[i].service)
		}
	}
	r.ended = t.Status.Ended()
}

// settleLive removes ended transactions from the live list and monitors the lock queues.
func (a *auditor) settleLive(index uint64) {
	st := a.h.log.oracle
	keep := a.live[:0]
	for _, r := range a.live {
		t := st.Get(r.id)
		if t == nil || t.Status.Ended() {
			continue
		}
		keep = append(keep, r)
		if t.Status == txn.Active {
			if need, _, ok := st.Waiting(r.id, 0); ok && need.Key != r.waitKey {
				r.waitKey, r.waitMode, r.waitIndex = need.Key, byte(need.Mode), index
			}
			continue
		}
		if r.wasActive {
			r.wasActive = false
			if r.beginIndex != index {
				a.handedOff(r)
			} else {
				a.fair(r, index)
			}
		}
	}
	a.live = keep
}

// fair checks that a transaction that was granted all its locks as it began has not overtaken an older,
// incompatible waiter.
func (a *auditor) fair(r *record, index uint64) {
	for _, o := range a.live {
		if !o.wasActive || o.waitKey == "" || o.waitIndex >= index || r.olderThan(o) {
			continue
		}
		if _, _, still := a.h.log.oracle.Waiting(o.id, 0); !still {
			continue
		}
		for _, n := range r.needs {
			if n.key == o.waitKey && !compatible[n.mode][o.waitMode] {
				a.w.Fail("%s was granted %s ahead of the older waiter %s", short(r.id), n.key, short(o.id))
			}
		}
	}
}

func (r *record) olderThan(o *record) bool {
	return r.beganMs < o.beganMs || r.beganMs == o.beganMs && r.id.Less(o.id)
}

// compatible is the lock compatibility matrix, in the order IS, IX, S, SIX, X.
var compatible = [5][5]bool{
	{true, true, true, true, false},
	{true, true, false, false, false},
	{true, false, true, false, false},
	{true, false, false, false, false},
	{false, false, false, false, false},
}

func (a *auditor) handedOff(r *record) {
	a.w.Hit(LockHandedOff)
	for _, o := range a.live {
		if o != r && o.wasActive && o.waitKey == r.waitKey && o.waitIndex < r.waitIndex {
			if t := a.h.log.oracle.Get(o.id); t != nil && t.Status == txn.Active {
				a.w.Hit(LockOvertaken)
			}
		}
	}
}

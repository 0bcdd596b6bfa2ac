package single

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/test/sim"
)

// This file models an operator who settles branches manually. A correct operator inspects the
// participant's data, ends any prepared branch there according to the decision, and reports the result;
// no invariant may break in that case. Occasionally the operator leaves the data unchanged and reports
// the opposite of what is there; other transactions must then be unaffected.

// settleSome tries to settle a random branch of a live transaction.
func (w *world) settleSome() {
	h := w.homes[0]
	if h.sh == nil || len(h.audit.live) == 0 {
		return
	}
	r := h.audit.live[w.IntN(len(h.audit.live))]
	if len(r.branches) == 0 {
		return
	}
	b := w.IntN(len(r.branches))
	w.clients.settle(h, r, b, w.IntN(4) == 0, w.IntN(3) > 0, w.Chance(w.opt.SettleWrongPct))
}

// giveUpOn settles all outstanding branches of a participant that is presumed permanently lost.
func (w *world) giveUpOn(dead *participant) {
	h := w.homes[0]
	w.until("every transaction ends whose branches at the dead participant are settled", func() bool {
		if h.sh == nil || !h.sh.Leading() || w.clients.settling() {
			return false // other transactions may be waiting for the ones being settled
		}
		for _, r := range h.audit.live {
			for i := range r.branches {
				if r.branches[i].service == dead.name {
					w.clients.settle(h, r, i, false, false, false)
				}
			}
		}
		return len(h.audit.live) == 0
	})
	w.Hit(DeadPartGivenUp)
}

// settling reports whether a settle request is pending.
func (c *clients) settling() bool {
	for _, q := range c.waiting { // order does not matter: any match suffices
		if q.kind == reqSettle {
			return true
		}
	}
	return false
}

// settle sends a request to settle a branch. The operator touches the participant's data only if the
// transaction is decided or revoked, because no other transaction can be settled.
func (c *clients) settle(h *home, r *record, branch int, dry, force, wrong bool) {
	b := &r.branches[branch]
	committed := r.decision == sim.Commit
	owes := r.decision == sim.Abort || r.decision == sim.Commit && b.listed || r.revokedIndex > 0 && r.revokedIndex <= h.log.applied
	if !dry && owes && !b.acked {
		committed = c.w.part(b.service).endByHand(r, b, wrong)
	}
	q := c.ask(h, &request{kind: reqSettle, id: r.id, branch: branch, committed: committed, dry: dry})
	for _, n := range r.needs { // later entries may release the keys before the driver passes the response on
		if dry && h.sh.State().HoldsLock(r.id, n.key) {
			q.held = append(q.held, n.key)
		}
	}
	c.w.trace("settle", b.service, r.id, uint64(q.token))
	h.step(&shard.Settle{
		Token:     q.token,
		ID:        r.id,
		Branch:    uint32(branch),
		Committed: committed,
		Reason:    "looked at",
		DryRun:    dry,
		Force:     force,
	})
}

// endByHand manually ends a branch in the participant's data. It returns whether the operator reports the
// branch as committed.
func (p *participant) endByHand(r *record, b *branchBook, wrong bool) (committedThere bool) {
	audit := p.w.homes[0].audit
	there := p.rows[r.id]
	if wrong {
		b.defect = true
		p.w.Hit(SettledWrongly)
		return there == nil || there.outcome != sim.Committed
	}
	switch {
	case there == nil:
		p.rows[r.id] = &row{outcome: sim.RolledBack, tombstone: true}
		audit.unhold(p.name, r)
	case there.outcome == sim.Prepared && r.decision == sim.Commit:
		there.outcome = sim.Committed
		audit.committedAt(p, r.id)
	case there.outcome == sim.Prepared:
		there.outcome = sim.RolledBack
		audit.finishedAt(p, r.id)
	}
	return p.rows[r.id].outcome == sim.Committed
}

// ---- the auditor's records

// settles processes a SETTLE record, after which the branch no longer needs to acknowledge. For a revoked
// transaction, the SETTLE is also the decision.
func (a *auditor) settles(c *command, index uint64) {
	r := a.rec(c.id)
	if int(c.branch) >= len(r.branches) {
		a.w.Fail("branch %d of %s was settled, but there are only %d branches", c.branch+1, short(c.id), len(r.branches))
	}
	b := &r.branches[c.branch]
	t := a.h.log.oracle.Get(c.id)
	taken := t != nil && t.Branches[c.branch].Settled != nil
	switch {
	case b.settled:
		return
	case !taken && t != nil && r.decision != sim.Undecided && r.awaits(b):
		a.w.Fail("%s at %s is unacknowledged but could not be settled", short(c.id), b.service)
	case !taken:
		return
	case b.acked:
		a.w.Fail("%s at %s was settled after it acknowledged", short(c.id), b.service)
	case r.decision == sim.Undecided && r.revokedIndex == 0:
		a.w.Fail("%s is settled before it is decided", short(c.id))
	case r.decision == sim.Undecided:
		r.decision, r.decisionIndex = sim.Abort, index
		if c.committed {
			r.decision, b.listed = sim.Commit, true
		}
		a.w.Hit(RevokedSettled)
	case r.decision == sim.Commit && !b.listed:
		a.w.Fail("%s at %s was settled after it voted read_only", short(c.id), b.service)
	}
	b.settled, b.settledAs, b.acked = true, c.committed, true
	b.hazard = c.committed != (r.decision == sim.Commit)
	a.hazards = append(a.hazards, r)
	a.unhold(b.service, r)
	a.w.Hit(BranchSettled)
	if b.hazard {
		a.w.Hit(SettledAgainstDecision)
		if !b.defect {
			a.w.Fail("%s was settled against the decision at %s, which follows the protocol", short(r.id), b.service)
		}
	}
}

// answersLate processes the acknowledgement of a branch that has already been settled. If the transaction was forgotten
// before the acknowledgement, no record is left that could become a hazard.
func (a *auditor) answersLate(r *record, b *branchBook, says, forgotten bool) {
	if says == b.settledAs || b.denied {
		return
	}
	a.w.Hit(SettlementDenied)
	if !b.defect {
		a.w.Fail("%s contradicts the operator's settlement of %s", b.service, short(r.id))
	}
	if !forgotten {
		b.hazard, b.denied, r.resolved = true, true, false
	}
}

// settleTold checks the response to a settle request.
func (a *auditor) settleTold(q *request, rep *shard.Reply, r *record) {
	got, b := rep.View.Txn.Branches[q.branch].Settled, &r.branches[q.branch]
	switch {
	case rep.Err != nil:
	case q.dry && got == nil:
		for _, key := range rep.View.Releases {
			if !slices.Contains(q.held, key) {
				a.w.Fail("%s would release %s, which it does not hold", short(r.id), key)
			}
		}
	case got == nil || got.Committed != q.committed || !b.settled:
		a.w.Fail("reported branch %d of %s as settled (committed = %t), which is not in the log", q.branch+1, short(r.id), q.committed)
	}
}

// marked reports whether the transaction needs an operator's attention.
func (r *record) marked() bool {
	for i := range r.branches {
		if r.branches[i].hazard || r.branches[i].settled {
			return true
		}
	}
	return false
}

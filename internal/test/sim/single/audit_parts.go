package single

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// This file audits the work done by participants.

// executed checks and records that a participant is executing a branch's operations.
func (a *auditor) executed(p *participant, c *shard.Call, vote shard.ResponseKind) {
	r := a.rec(c.ID)
	b := r.branch(p.name)
	if b == nil {
		a.w.Fail("%s executes %s, which BEGIN does not name there", p.name, short(c.ID))
	}
	b.execs++
	again := b.execs > 1
	if again && vote == shard.VoteReadOnly && b.vote == shard.VoteReadOnly {
		a.w.Hit(ReadOnlyPreparedTwice)
		if r.decision != sim.Undecided {
			return // a repeated read whose result is never used
		}
	} else if again && !b.defect {
		a.w.Fail("%s executes %s a second time", p.name, short(c.ID))
	}
	b.vote = vote
	if vote == shard.VoteNo || b.isolated || b.defect || r.work == nil {
		return
	}
	if r.ended {
		a.w.Fail("%s executes %s, which has ended", p.name, short(c.ID))
	}
	locks := r.work.locksAt(p.name)
	for _, o := range a.held[p.name] {
		if o.r != r && conflict(o.locks, locks) {
			a.w.Fail("%s executes %s while %s works on the same keys there", p.name, short(c.ID), short(o.r.id))
		}
	}
	a.checkToken(p.name, c, locks)
	if !again {
		a.held[p.name] = append(a.held[p.name], &hold{r: r, locks: locks})
	}
}

// checkToken checks that of two conflicting executions on a key, the later has the greater fencing token.
func (a *auditor) checkToken(service string, c *shard.Call, locks []declared) {
	list := a.tokens[service]
	for _, l := range locks {
		found := -1
		for i := range list {
			k := &list[i]
			if k.key == l.key && k.excl == l.excl {
				found = i
			}
			if k.id != c.ID && (k.excl || l.excl) && overlap(k.key, l.key) && k.token >= c.Token {
				a.w.Fail("%s executes %s on %s with token %s, after %s with token %s", service, short(c.ID), l.key, c.Token, short(k.id), k.token)
			}
		}
		switch {
		case found < 0:
			list = append(list, keyToken{l.key, l.excl, c.Token, c.ID})
		case list[found].token < c.Token:
			list[found].token, list[found].id = c.Token, c.ID
		}
	}
	a.tokens[service] = list
}

func (a *auditor) unhold(service string, r *record) {
	list := a.held[service]
	for i, o := range list {
		if o.r == r {
			a.held[service] = append(list[:i], list[i+1:]...)
			return
		}
	}
}

// committedAt checks and records that a branch's effects have become visible.
func (a *auditor) committedAt(p *participant, id txnid.ID) {
	r := a.rec(id)
	b := r.branch(p.name)
	b.effects++
	a.w.aim(a.h)
	if b.effects > 1 && !b.defect {
		a.w.Fail("the effects of %s at %s happen %d times", short(id), p.name, b.effects)
	}
	if !b.defect && !sim.Committed.Fits(r.decision, r.onePhase) {
		a.w.Fail("%s commits %s without that decision", p.name, short(id))
	}
	a.unhold(p.name, r)
}

// finishedAt checks and records that a branch was rolled back.
func (a *auditor) finishedAt(p *participant, id txnid.ID) {
	r := a.rec(id)
	b := r.branch(p.name)
	if !b.defect && b.vote != shard.VoteReadOnly && !sim.RolledBack.Fits(r.decision, r.onePhase) {
		a.w.Fail("%s rolls %s back without that decision", p.name, short(id))
	}
	a.unhold(p.name, r)
}

func (a *auditor) defect(id txnid.ID, service string) {
	if b := a.rec(id).branch(service); b != nil {
		b.defect = true
	}
}

func (a *auditor) defected(id txnid.ID, service string) bool {
	b := a.rec(id).branch(service)
	return b != nil && b.defect
}

// wiped records that a participant has lost its data. Any branch that it had not yet forgotten is now
// allowed to end incorrectly.
func (a *auditor) wiped(p *participant) {
	for _, r := range a.order {
		if b := r.branch(p.name); b != nil && !r.id.Less(p.forgotten) {
			b.defect = true
			a.unhold(p.name, r)
		}
	}
}

func overlap(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	return b[:len(a)] == a && (len(a) == len(b) || b[len(a)] == '/')
}

func conflict(a, b []declared) bool {
	for _, x := range a {
		for _, y := range b {
			if (x.excl || y.excl) && overlap(x.key, y.key) {
				return true
			}
		}
	}
	return false
}

// finalBooks checks that all records are consistent once the world has healed and is idle.
func (a *auditor) finalBooks() {
	st := a.h.sh.State()
	for _, r := range a.order {
		t := st.Get(r.id)
		if !r.begun {
			continue
		}
		if r.decision == sim.Undecided {
			a.w.Fail("%s never ended", short(r.id))
		}
		for i := range r.branches {
			b := &r.branches[i]
			want := 0
			if r.decision == sim.Commit && b.listed {
				want = 1
			}
			if b.effects != want {
				if !b.defect {
					a.w.Fail("%s (decision %d) has %d effects at %s", short(r.id), r.decision, b.effects, b.service)
				}
				// A contract violation that changed the outcome must be recorded as a hazard, unless the
				// participant obeyed the decision first or lost the rows that would reveal the violation.
				if !b.hazard && !b.settled && a.w.opt.UnilateralEveryUs > 0 {
					a.w.Fail("%s (decision %d) has %d effects at %s, and no hazard is recorded", short(r.id), r.decision, b.effects, b.service)
				}
			}
			if t != nil && t.Branches[i].Hazard() != b.hazard {
				a.w.Fail("%s at %s: hazard %v in the log, fate %s", short(r.id), b.service, b.hazard, t.Branches[i].Status)
			}
		}
	}
	for _, r := range a.hazards {
		if !r.resolved && (st.Get(r.id) == nil || !st.Get(r.id).NeedsOperator()) {
			a.w.Fail("the unresolved hazard of %s is not visible", short(r.id))
		}
	}
	for _, p := range a.w.parts {
		for id, r := range p.rows { // order does not matter: any match fails the run
			if r.outcome.InDoubt() && !a.defected(id, p.name) {
				a.w.Fail("%s is left with a prepared branch of %s", p.name, short(id))
			}
		}
	}
	for _, v := range st.Services() {
		if v.Draining {
			a.w.Fail("service %s never finished draining", v.Name)
		}
	}
}

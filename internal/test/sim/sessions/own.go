package sessions

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/support/check"
)

// leadingOwn returns how many operations at the start of a transaction can form an own branch: all of those at
// the first service, or none if it is used again later.
func leadingOwn(where []int) int {
	n := 1
	for n < len(where) && where[n] == where[0] {
		n++
	}
	if slices.Contains(where[n:], where[0]) {
		return 0
	}
	return n
}

// beginWith returns the request that begins the transaction with its own branch's step.
func (u *user) beginWith(step *txn.Enlist) func(shard.Token) shard.Event {
	c := u.openRecord()
	c.Digest, c.Step = step.Digest, step
	open, locks, labels := txn.AppendOpen(nil, c), step.Locks, u.labels()
	return func(t shard.Token) shard.Event {
		return &shard.Submit{Token: t, ID: c.ID, Digest: c.Digest, Begin: open, Locks: locks, Wait: shard.WaitNone, Labels: labels, HasStep: true}
	}
}

// checkNamedBegin checks the response to such a request, and reports whether the work has restarted under a new id.
func (u *user) checkNamedBegin(r *shard.Reply) (restarted bool) {
	switch {
	case r.Err != nil && r.Err.Code == reason.IDConflict:
		u.w.Fail("the repeated begin of %s: %v", u.id, r.Err)
	case r.Err != nil, r.View.Txn.NeverBegun:
	case len(r.View.Txn.Branches) != 1:
		u.w.Fail("the begin of %s left %d branches, want exactly one", u.id, len(r.View.Txn.Branches))
	case r.View.Txn.Abort != nil:
		u.w.Hit(NamedAborted)
	default:
		u.w.Hit(NamedGranted)
	}
	return u.mistimed(r.Err)
}

// doOwnWork runs the operations of an own branch directly in the service's database, and prepares them. The
// coordinator is not told, and may have aborted the transaction by then.
func (u *user) doOwnWork(v *shard.View) {
	w, p := u.w, u.w.parts[u.where[0]]
	if len(v.BranchTickets) != 1 {
		w.Fail("own step of %s has permits %v, want exactly one", u.id, v.BranchTickets)
	}
	w.At(w.UpTo(20_000), func() {
		switch {
		case p.rows[u.id] != sim.Nothing:
			w.Hit(OwnLate)
			u.rollback()
			return
		case w.Chance(w.opt.NoPct): // the work fails, and the client ignores the error
			u.take()
			return
		}
		b := &branch{}
		for i := range u.own {
			u.results[i] = p.run(&shard.Call{ID: u.id, Request: dispatch.Request{Token: v.BranchTickets[0].Token}}, b, u.payload(i))
		}
		for _, i := range b.items {
			p.items[i.key] = append(p.items[i.key], item{i.value, u.id, true})
		}
		w.AuditPrepared(w.cluster.Home(u.id), u.id, v.BranchTickets[0].Branch, p.name)
		p.rows[u.id] = sim.Voted(shard.VoteYes, false)
		w.Hit(OwnPrepared)
		if w.Chance(w.opt.SilentPct) {
			u.end(check.Unknown)
			return
		}
		u.take()
	})
}

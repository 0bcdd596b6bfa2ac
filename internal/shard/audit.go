package shard

import (
	"cmp"
	"fmt"

	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

// Transferred tells shard 0, for the audit trail, that an operator had another node lead a shard.
type Transferred struct {
	Token  Token
	Shard  uint32
	Detail string // tells it from other transfers: the same is kept once
}

func (*Transferred) event() {}

func (s *Shard) transferred(ev *Transferred) {
	a := &txn.Audit{Deed: txn.DeedTransfer, Subject: fmt.Sprintf("shard %d", ev.Shard), Detail: ev.Detail, By: s.caller.Name, Reason: s.caller.Reason}
	s.proposeMember(ev.Token, txn.AppendAudit(nil, a))
}

// audit completes an entry of the trail by the caller of the request that is being taken. It is nil
// without a deed, and while the log has no trail: operators must be able to mend what holds its level back.
func (s *Shard) audit(a txn.Audit) *txn.Audit {
	if a.Deed == 0 || s.st.Level() < txn.LevelOwners {
		return nil
	}
	a.By, a.Reason = s.caller.Name, cmp.Or(s.caller.Reason, a.Reason)
	return &a
}

// audited is openEntry for a command that the trail tells of.
func (s *Shard) audited(a txn.Audit) []byte { return txn.AppendAudited(s.openEntry(), s.audit(a)) }

// auditRollback tells an operator's rollback from a client's: it ends another's transaction, or gives
// a reason. A client's reason does not count, or any client could fill the trail.
func (s *Shard) auditRollback(id txnid.ID) *txn.Audit {
	c, o := &s.caller, s.originOf(id)
	operator := c.Others || c.Name == ""
	if !operator || c.Reason == "" && (!o.begun || o.owner == c.Name) {
		return nil
	}
	a := txn.Audit{Deed: txn.DeedRollback, Subject: id.String()}
	if o.owner != "" {
		a.Detail = "begun by " + o.owner
	}
	return s.audit(a)
}

func (ev *Settle) audit(t *txn.Txn) txn.Audit {
	b, outcome := &t.Branches[ev.Branch], outcomeName(ev.Committed)
	if b.Act != nil {
		if outcome = "undone"; ev.Committed {
			outcome = "done"
		}
	}
	if ev.Force {
		outcome += ", by force"
	}
	return txn.Audit{Deed: txn.DeedSettle, Subject: ev.ID.String(), Detail: fmt.Sprintf("branch %d at %s as %s", ev.Branch+1, b.Service, outcome), Reason: ev.Reason}
}

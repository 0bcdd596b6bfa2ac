package participant

import (
	"context"
	"database/sql"
	"encoding/json"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Finish commits or rolls back the branch, or returns its outcome if it has ended. See Resource.
func (p *Participant) Finish(ctx context.Context, c *Call) (Outcome, error) {
	return carryChecked(ctx, p, c, func(ctx context.Context) (Outcome, error) {
		o, err := p.finish(ctx, c)
		if err == nil {
			p.branches.Forget.Reopen(c.home(), c.Transaction)
		}
		return o, err
	})
}

func (p *Participant) finish(ctx context.Context, c *Call) (Outcome, error) {
	if p.executor != nil && (c.Phase == PhaseRollback || p.open.has(c)) {
		b, err := p.open.enter(ctx, c, c.Phase == PhaseRollback)
		if err != nil {
			return "", err
		}
		defer p.open.leave(b)
		if b.isOpen() {
			if err := p.open.admit(b, c); err != nil {
				return "", err
			}
			if c.Phase == PhaseCommit {
				return OutcomeUnknown, nil // the branch has not voted yes
			}
			p.open.end(b)
		}
	}
	result, err := p.branches.Finish(ctx, c.as(c.decision()), func(tx *sql.Tx, stored []json.RawMessage) error {
		operations, err := p.judgeStored(stored)
		if err != nil {
			return err
		}
		if c.Phase == PhaseRollback {
			return p.cfg.Handler.Rollback(ctx, tx, c.branch(operations))
		}
		return p.cfg.Handler.Commit(ctx, tx, c.branch(operations))
	})
	return Outcome(result), err
}

func (c *Call) decision() outcome.Kind {
	if c.Phase == PhaseRollback {
		return outcome.Rollback
	}
	return outcome.Commit
}

// Status returns the durable outcome. A branch that voted read_only has no outcome of its own. It is
// reported as "committed" if it was one-phase, and otherwise as "prepared", which is compatible with
// either decision. See Resource.
func (p *Participant) Status(ctx context.Context, c *Call) (Outcome, error) {
	ctx = p.mayOverflow(ctx, PhaseStatus)
	if err := p.checkIdentity(c); err != nil {
		return "", err
	}
	result, err := p.branches.Status(ctx, c.as(outcome.Status))
	if err != nil {
		return "", err
	}
	return Outcome(result), nil
}

// InDoubt lists prepared branches. See Resource.
func (p *Participant) InDoubt(ctx context.Context, transaction string, branch uint32, limit int) ([]InDoubt, error) {
	ctx = p.mayOverflow(ctx, PhaseStatus)
	page, err := p.branches.InDoubt(ctx, protocol.BranchKey{Transaction: transaction, Branch: branch}, limit)
	var list []InDoubt
	for _, b := range page {
		list = append(list, InDoubt(b))
	}
	return list, err
}

package participant

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// At SERIALIZABLE, PostgreSQL cannot cancel a prepared transaction, so work that conflicts with one
// fails until that one ends. After a few quick attempts such a prepare gives no vote. The coordinator
// retries it with backoff until the transaction's timeout, and in between the branch holds no
// connection, no call slot and no state.
//
// Waiting can deadlock across databases: each of two transactions is prepared in one, and conflicts
// with the other transaction in the other one. No database sees that cycle. Every cycle contains a
// transaction that waits for a younger one, so that transaction gives up with a retryable no. It does
// so right after its quick attempts: while it waits, its other prepared branches block others.
//
// On MariaDB a prepared branch keeps its connection. Once prepared branches hold them all, waiting for
// one can deadlock in the same way, and the same rule applies; see mysql_slots.go.

// mustYield reports whether the prepare c must vote no rather than wait for a branch of the prepared transaction
// holder. The same id is another branch of c's transaction, in the same database.
func (c *Call) mustYield(holder string) bool {
	return c.Phase == PhasePrepare && !c.MayWait && !c.OnePhase && holder >= c.Transaction
}

// waitOutConflict is called when the work of a prepare keeps failing with a serialization failure or a
// deadlock. It returns the error that makes the coordinator retry, or nil if the branch must vote no.
func (n *native) waitOutConflict(ctx context.Context, c *Call, conflict error) error {
	if !c.MayWait && !c.OnePhase {
		// PostgreSQL does not say which transaction conflicts, so any prepared one might.
		prepared, err := n.list(ctx, gidPrefix+c.Cluster+":")
		if err != nil {
			return err
		}
		if slices.ContainsFunc(prepared, func(b heldBranch) bool { return c.mustYield(b.Transaction) }) {
			return nil
		}
	}
	// Only the server's message: what the service wrapped around it may contain data.
	return fmt.Errorf("%w: the work conflicts with other transactions in the database and is retried: %w", ErrOverloaded, serverError(conflict))
}

// refusalOf returns the row of the no vote that a prepare's error implies, or nil if it is not a vote.
func (p *Participant) refusalOf(c *Call, err error) *row {
	if errors.Is(err, errSlotsPrepared) {
		return refused(c, errSlotsPrepared.Error(), true)
	}
	reason := p.refusalReason(err)
	if reason == "" {
		return nil
	}
	if mysqlRetryable(err) || mysqlLockTimeout(err) {
		return refused(c, clip(reason, maxReasonBytes), true)
	}
	var preparing *prepareError
	state := sqlState(err)
	retryable := postgresRetryable(err) || state == lockNotAvailable || state == outOfSlots && errors.As(err, &preparing)
	if retryable {
		reason = state + ", retryable: " + reason // clients of older coordinators recognize this form
	}
	return refused(c, clip(reason, maxReasonBytes), retryable)
}

package driver

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// checkForeignRetry checks a begin whose retry_of has another home shard than its id. Such a request worked before the
// cluster grew, so a grown cluster accepts it. The retry inherits no age, because its shard does not know the earlier
// attempt. But a retry of a committed transaction must still be rejected, since it would do the work twice.
//
// Every cluster accepts it under an Idempotency-Key header, which chooses the id's shard and may differ between attempts.
func (d *Driver) checkForeignRetry(ctx context.Context, c *txn.Open, underHeader bool) *reason.Error {
	if d.labelShards() > 1 && !underHeader {
		return reason.New(reason.InvalidField,
			"omit the id, or copy the three digits after the version digit 7 from the id in retry_of",
			"retry_of belongs to a different shard than the id, so the id's shard does not know its age")
	}
	lookup, _ := wire.WithForwarding(ctx) // the client must not take the other shard's leader for that of its id
	var refused *reason.Error
	switch t, err := d.leaders().Transaction(lookup, c.RetryOf.String()); {
	case errors.Is(err, &reason.Error{Code: reason.NotFound}), errors.Is(err, &reason.Error{Code: reason.IDExpired}):
		return nil
	case errors.Is(err, &reason.Error{Code: reason.NotOwner}):
		refused = asReason(err).About("retry_of")
	case err != nil:
		refused = reason.New(reason.NotReady, "retry the same request",
			"transaction %s, which retry_of names, cannot be read: %s", c.RetryOf, asReason(err).Message)
	case t.State == wire.TxnCommitting, t.State == wire.TxnCommitted:
		refused = reason.New(reason.AlreadyCommitted, "there is nothing to retry", "transaction %s, which retry_of names, is committed", t.ID)
	default:
		return nil
	}
	return d.unlessBegun(ctx, c.ID, refused)
}

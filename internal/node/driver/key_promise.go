package driver

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// AcceptLossAt lets a shard that this node leads run unknown idempotency keys, although keys were lost. It is idempotent.
func (d *Driver) AcceptLossAt(ctx context.Context, at uint32) error {
	if err := d.leads(at); err != nil {
		return err
	}
	ev := &shard.AcceptLoss{Token: shard.Token(d.tokens.Add(1))}
	if store := d.cfg.History; store != nil {
		ev.Loss = store.Loss(at)
	}
	return asError(d.runners[at].do(ctx, ev.Token, ev, &shard.Cancel{}).Err)
}

// RecordInitialLossAt logs which keys of a shard that this node leads were missing when the promise began, if that is due.
// From then on, the loss of any other key from before the upgrade blocks new keys.
func (d *Driver) RecordInitialLossAt(ctx context.Context, at uint32) error {
	loss, due := d.cfg.History.InitialLoss(at)
	if !due {
		return nil
	}
	ev := &shard.AcceptLoss{Token: shard.Token(d.tokens.Add(1)), Loss: loss}
	return asError(d.runners[at].do(ctx, ev.Token, ev, &shard.Cancel{}).Err)
}

// KeyPeriodAt returns the period of idempotency keys in a shard's log, or 0 if the log's level has none.
func (d *Driver) KeyPeriodAt(at uint32) time.Duration {
	return time.Duration(d.runners[at].keyPeriodMs.Load()) * time.Millisecond
}

// SetKeyPeriodAt changes the period of idempotency keys at a shard that this node leads.
func (d *Driver) SetKeyPeriodAt(ctx context.Context, at uint32, period time.Duration) error {
	ev := &shard.SetKeyPeriod{Token: shard.Token(d.tokens.Add(1)), PeriodMs: uint64(period.Milliseconds())}
	return asError(d.runners[at].do(ctx, ev.Token, ev, &shard.Cancel{}).Err)
}

// ReportFullReplica makes a shard reject new idempotency keys, because no quorum has room for them. A follower
// cannot refuse a key that the leader has accepted. An empty reason ends the rejection.
func (d *Driver) ReportFullReplica(at uint32, why string) { d.runners[at].fullReplica.Store(&why) }

// rejectNewKey returns the error for a key that the archive does not have, or nil if the key may run.
func (r *runner) rejectNewKey(b history.Block) *reason.Error {
	switch full := r.fullReplica.Load(); {
	case !b.LostUntil.IsZero():
		err := historyIncomplete(b.Why + ", so the key may have committed before")
		err.Hint = "unknown keys are rejected until " + b.LostUntil.Format(time.RFC3339) +
			", or until an operator runs: assent history accept-loss"
		return err
	case b.Why != "":
		return historyIncomplete(b.Why)
	case full != nil && *full != "":
		return historyIncomplete(*full)
	}
	return nil
}

package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/recovery"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var (
	recoveryCall         = driverCall("recovery", (*driver.Driver).Recovery)
	endAuditedOrphanCall = driverCall("end-audited-orphan", (*driver.Driver).EndAuditedOrphan).clientWrite()
)

// Recovery returns a page of the recovery list: the transactions that have heuristic outcomes (hazards), orphaned
// branches or lost commits, each with advice for the operator.
func (c *Cluster) Recovery(ctx context.Context, q wire.RecoveryQuery) (wire.RecoveryPage, error) {
	return recoveryCall.at(ctx, c, 0, q)
}

// FinishOrphans commits or rolls back the branches that a transaction has left prepared. It does so only if the advice
// that Recovery gives for the transaction allows that. It returns the transaction's updated recovery entry.
func (c *Cluster) FinishOrphans(ctx context.Context, q wire.FinishRequest) (wire.RecoveryEntry, error) {
	before, err := c.recoveryEntry(ctx, q.ID)
	if err != nil {
		return wire.RecoveryEntry{}, err
	}
	calls, err := recovery.PlanFinish(&before, q)
	if err != nil {
		return wire.RecoveryEntry{}, err
	}
	for _, call := range calls {
		if _, err := endAuditedOrphanCall.atHome(ctx, c, q.ID, call); err != nil {
			return wire.RecoveryEntry{}, err
		}
	}
	return c.recoveryEntry(ctx, q.ID)
}

func (c *Cluster) recoveryEntry(ctx context.Context, id string) (wire.RecoveryEntry, error) {
	page, err := c.Recovery(ctx, wire.RecoveryQuery{ID: id})
	if err != nil {
		return wire.RecoveryEntry{}, err
	}
	return page.Entries[0], nil
}

package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// auditTimeout limits how long a request waits to add an already completed action to the audit trail.
const auditTimeout = 5 * time.Second

// AuditAt implements driver.Parts.
func (c *Cluster) AuditAt(ctx context.Context, shard uint32, q wire.AuditQuery) ([]wire.AuditEntry, error) {
	return auditCall.at(ctx, c, shard, auditListing{shard, q})
}

// auditTransfer adds a leadership transfer to the audit trail, even if the caller has disconnected. The audit entry
// needs a separate write, because the transfer itself writes no log record that could carry the entry.
func (c *Cluster) auditTransfer(ctx context.Context, shard uint32, term uint64, to string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	q := transferred{shard, fmt.Sprintf("after term %d", term)}
	if to != "" {
		q.Detail = "to " + nameOf(to) + ", " + q.Detail
	}
	if _, err := transferredCall.at(ctx, c, 0, q); err != nil {
		by := wire.CallerOf(ctx)
		c.log.Warn("a leadership transfer was not recorded in the audit trail", "shard", shard, "by", by.Name, "reason", by.Reason, "error", err)
	}
}

func (q *memberFlags) auditAction() txn.AuditAction {
	switch {
	case q.Leaving != nil && *q.Leaving:
		return txn.AuditRemove
	case q.Draining != nil && *q.Draining:
		return txn.AuditDrain
	}
	return txn.AuditUndrain
}

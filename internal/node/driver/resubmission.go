package driver

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// checkResubmission rejects the submission of a local commit if an earlier cluster has run the same id, and the client
// has committed its database transaction. If the transaction began again, it could abort before its READY record
// without consulting that database. The abort would cancel the reservations of, say, an order that the client has
// stored.
//
// The database is consulted only if the id predates a restore or the registration of the database's service. The lookup
// only reads the row that proves the commit (the mark). The agent's check would also catch a mark that is not committed
// yet. But the check records an abort if it finds no mark, so it would fail every transaction whose client has merely
// waited for this cluster to start.
func (d *Driver) checkResubmission(ctx context.Context, reg *registry, id txnid.ID, by *wire.DecidedBy) *reason.Error {
	if by == nil {
		return nil
	}
	decider := reg.find(by.Service).service
	restored, rebound := d.predatesRestart(id), decider.RegisteredMs > id.UnixMs()
	if !restored && !rebound || d.Shard(0).Held {
		return nil
	}
	marked, silent := d.verifier.FindMark(ctx, []*txn.Service{decider}, id)
	unchecked := restored && len(silent) > 0
	if marked == "" && !unchecked {
		return nil
	}
	switch _, err := d.get(ctx, id, false); {
	case err == nil, errors.Is(err, &reason.Error{Code: reason.IDExpired}): // a known or expired id cannot begin again
		return nil
	case !errors.Is(err, &reason.Error{Code: reason.NotFound}):
		return asReason(err)
	case unchecked:
		return markUnchecked(id, by.Service)
	}
	return committedLocally(id, marked)
}

package driver

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// checkResubmission keeps a local commit from beginning if an earlier cluster has run it, and its client has committed.
// Before READY, the new transaction could abort without a check, which would cancel the reservations of a stored order.
//
// Only an id from before a restore or a rebind needs the lookup. The real check would also stop a mark that is still open,
// but it would fail every order whose client has merely waited for this cluster to start.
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
	case err == nil, errors.Is(err, &reason.Error{Code: reason.IDExpired}): // it cannot begin again
		return nil
	case !errors.Is(err, &reason.Error{Code: reason.NotFound}):
		return asReason(err)
	case unchecked:
		return markUnchecked(id, by.Service)
	}
	return committedLocally(id, marked)
}

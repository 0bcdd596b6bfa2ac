package driver

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// abortsJoin reports whether a step only keeps its transaction from committing. A called service sends such a step after
// its join has failed, because only the owner may request a rollback. The step adds an own branch that is never prepared.
func abortsJoin(s *wire.Step) bool {
	return s.HasOwn() && len(s.Operations) == 1 && len(s.Locks) == 0 && strings.HasSuffix(s.Key, "/abort")
}

// abortFailedJoin rolls a transaction back if the registry has rejected such a step, as it does for a draining service.
// The owner could otherwise commit without the called service's work. The rejection stands if the transaction accepts
// no own branch anyway, so the caller can abort only what it could have joined.
func (d *Driver) abortFailedJoin(
	ctx context.Context, id txnid.ID, service string, rejection *reason.Error,
) (wire.Transaction, *reason.Error) {
	ctx = wire.WithCaller(ctx, wire.Caller{})
	t, err := d.get(ctx, id, false)
	if err != nil {
		return wire.Transaction{}, asReason(err)
	}
	hasCheck := slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return b.When == actionTimes[txn.Check] })
	if !t.Interactive || t.State != wire.TxnActive || hasCheck {
		return wire.Transaction{}, rejection
	}
	cause := fmt.Sprintf("a called service failed to join the transaction: %s for %.64q", rejection.Code, service)
	return d.sendRollback(ctx, id, cause)
}

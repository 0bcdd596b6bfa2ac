package assent

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
)

const unorderedWarning = "assent: the cluster is too old to order the messages of ReserveFirst, so they may not be in commit order; " +
	"upgrade every node, or use Commit"

const inheritedOrderWarning = "assent: the transaction was already under way; if an earlier call with this ID has died, the messages " +
	"keep that call's place, and may not be in commit order; repeat a call with an IdempotencyKey instead of an ID"

// unorderedReport logs that the messages of a local commit may not be in commit order.
type unorderedReport struct {
	once sync.Once
	log  *slog.Logger // nil means the default logger
}

// warn logs, only once, that the cluster cannot order the messages of ReserveFirst.
func (u *unorderedReport) warn() {
	u.once.Do(func() { cmp.Or(u.log, slog.Default()).Warn(unorderedWarning) })
}

// warnIfInherited reports a call that may have continued the transaction of an earlier call with the same explicit id.
// The earlier call has released its rows, so other writers may have committed since the messages took their place.
// The call is not rejected: it looks the same as a retry after a lost response, and an aborted id cannot be used again.
func (u *unorderedReport) warnIfInherited(s *Submission, marked *Transaction) {
	if s.ID != "" && marked.Replayed && s.hasOrderKey() {
		cmp.Or(u.log, slog.Default()).Warn(inheritedOrderWarning, "transaction", marked.ID)
	}
}

func (s *Submission) hasOrderKey() bool {
	return slices.ContainsFunc(s.Operations, func(op Operation) bool { return op.Order != "" })
}

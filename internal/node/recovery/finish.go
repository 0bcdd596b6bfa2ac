package recovery

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// PlanFinish returns the calls that carry out an operator's request, or rejects a request that the entry's advice does not allow.
func PlanFinish(e *wire.RecoveryEntry, q wire.FinishRequest) (calls []wire.AuditedOrphan, err error) {
	const hint = "follow the advice of: assent recovery list"
	a, ruling, verb, kept := &e.Advice, localcommit.MustRollBack, "canceled", cmp.Or(strings.Join(e.Advice.Kept, ","), "none")
	if q.Commit {
		ruling, verb = localcommit.MustCommit, "committed"
	}
	for _, r := range e.Records {
		if r.State == evidence.Prepared {
			calls = append(calls, wire.AuditedOrphan{
				ListedBranch: wire.ListedBranch{Service: r.Service, Transaction: e.Transaction.ID, Branch: r.Branch, Ruling: ruling},
				Detail:       fmt.Sprintf("orphaned branch %d at %s to be %s; kept their commit: %s", r.Branch, r.Service, verb, kept),
				Reason:       q.Reason,
			})
		}
	}
	switch {
	case len(calls) == 0 && a.Action != wire.ActionWait && hasEnded(e, q.Commit):
		return nil, nil // the request may be a retry
	case len(calls) == 0 && a.Action != wire.ActionWait:
		return nil, reason.New(reason.NotAdvised, hint, "no branch of transaction %s is known to be prepared", e.Transaction.ID)
	case q.Commit && !a.MayCommit, !q.Commit && !a.MayCancel:
		return nil, reason.New(reason.NotAdvised, hint, "transaction %s cannot be %s. %s", e.Transaction.ID, verb, a.Text)
	case !q.Commit && !slices.Equal(slices.Compact(slices.Sorted(slices.Values(q.Kept))), a.Kept):
		return nil, reason.New(reason.NotAdvised, hint,
			"the request must name the services that have kept their commit of transaction %s: %s", e.Transaction.ID, kept)
	}
	return calls, nil
}

// hasEnded reports whether the records are what a commit, or else a cancel, leaves behind.
func hasEnded(e *wire.RecoveryEntry, commit bool) bool {
	var committed, rolledBack, orderLost bool
	for _, r := range e.Records {
		if r.Branch == evidence.LocalCommit {
			orderLost = orderLost || r.State == evidence.Absent
			continue
		}
		committed, rolledBack = committed || r.State == evidence.Committed, rolledBack || r.State == evidence.RolledBack
	}
	if commit {
		return committed && !rolledBack && !orderLost
	}
	return rolledBack
}

package console

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// settleCounts counts what a settle form has done. Its transactions are changed concurrently.
type settleCounts struct {
	settled, aborted atomic.Int64
	unchanged        atomic.Int64 // branches and transactions that had already been ended in the same way
}

func (c *settleCounts) String() string {
	settled, aborted, unchanged := c.settled.Load(), c.aborted.Load(), c.unchanged.Load()
	if settled+aborted == 0 && unchanged > 0 {
		return "Everything in this form was already settled, so nothing has changed."
	}
	text := "You settled " + count(settled, "branch", "branches")
	if aborted > 0 {
		text += " and rolled back " + count(aborted, "transaction", "transactions")
	}
	if unchanged > 0 {
		text += ". " + count(unchanged, "other was", "others were") + " already settled"
	}
	return text + "."
}

// add counts a successful step in done if it has changed something.
func (c *settleCounts) add(done *atomic.Int64, changed bool, err error) error {
	if err == nil && changed {
		done.Add(1)
	} else if err == nil {
		c.unchanged.Add(1)
	}
	return err
}

func settle(ctx context.Context, v *pageRequest) (t flash, err error) {
	outcomes := map[*pendingKind]string{}
	for _, d := range pendingKinds {
		if v.Typed(d.Name+".branches") != "" {
			if outcomes[d], err = v.answerTo(d.question); err != nil {
				return t, err
			}
		}
	}
	var counts settleCounts
	service := v.Query.Get("service")
	if service != "" {
		if err := v.checkStillFailing(ctx, service); err != nil {
			return t, err
		}
		// Undecided transactions go first. They would otherwise acquire the freed locks and get stuck on the same service.
		for _, state := range undecidedStates {
			v.forEach(ctx, strings.Fields(v.Typed(string(state))), &t, func(id, _ string) error {
				changed, err := v.abortUndecided(ctx, id, service)
				return counts.add(&counts.aborted, changed, err)
			})
		}
	}
	for _, d := range pendingKinds {
		if outcomes[d] != postponed {
			v.forEach(ctx, strings.Fields(v.Typed(d.Name+".branches")), &t, func(id, branch string) error {
				changed, err := v.settleBranch(ctx, id, branch, d, outcomes[d])
				return counts.add(&counts.settled, changed, err)
			})
		}
	}
	t.Text = counts.String()
	if service != "" {
		t.More = v.remainingWork(ctx, service)
	}
	return t, nil
}

// checkStillFailing rejects the form of a service that has come back since the preview.
func (v *pageRequest) checkStillFailing(ctx context.Context, service string) error {
	s, err := v.api.Service(ctx, service)
	switch {
	case hasReason(err, reason.NotFound): // a draining service is removed once another operator has settled its work
		return nil
	case err == nil && !failing(&s.Health) && s.OpenTransactions+s.Health.Outbox > 0:
		return reason.New(reason.StillAnswers, "nothing was changed", "the service is responding again")
	}
	return err
}

// settleBranch reports whether it has changed the branch, which may have been settled with that outcome before.
func (v *pageRequest) settleBranch(ctx context.Context, id, branch string, d *pendingKind, outcome string) (changed bool, _ error) {
	s := wire.Settlement{Outcome: outcome, Reason: v.Typed("reason"), Force: v.Typed(forceQuestion.Name) == "yes"}
	after, err := v.api.Settle(ctx, id, branch, s)
	// An undecided one-phase transaction must be rolled back before it can be settled. The rollback only has
	// to reach the log, so wait briefly and retry with a growing timeout.
	for wait := 100 * time.Millisecond; d == pendingDecision && hasReason(err, reason.NotDecided) && wait < 2*rollbackTimeout; wait *= 2 {
		_, _ = v.rollBackWithin(ctx, id, wait) // the next Settle reveals whether this took effect
		after, err = v.api.Settle(ctx, id, branch, s)
	}
	return !after.Replayed, err
}

// abortUndecided rolls back a transaction that the preview found undecided, and settles its branches at the service. It
// reports whether any of that was left to do.
func (v *pageRequest) abortUndecided(ctx context.Context, id, service string) (changed bool, _ error) {
	// The form's ids come from the browser, and a check may have become pending since the preview.
	open, err := v.api.Transaction(ctx, id)
	if err != nil {
		return false, err
	}
	if pendingCheck(&open) != nil {
		return false, reason.New(reason.NotDecided, "look up its client's local transaction, then decide it on its page",
			"it has a check, so it was not rolled back")
	}
	changed = !open.Terminal()
	aborted, err := v.rollBackWithin(ctx, id, rollbackTimeout)
	for _, b := range aborted.Branches {
		if err == nil && b.Service == service && pendingKindOf(&aborted, &b) == pendingRollback {
			changed, err = v.settleBranch(ctx, id, b.ID, pendingRollback, "rolled_back")
		}
	}
	return changed, err
}

// remainingWork returns a message that says what is still open at the service, or "" if that cannot be read.
func (v *pageRequest) remainingWork(ctx context.Context, service string) string {
	o, err := v.openWorkAt(ctx, service)
	switch {
	case err != nil:
		return ""
	case len(o.ids) == 0 && len(o.withCheck) > 0:
		return count(len(o.withCheck), "transaction with a check is", "transactions with a check are") +
			" still open at " + service + ". " + pendingCheckAdvice
	case len(o.ids) == 0:
		return "The locks are released, and nothing is open at " + service + ". Next, check the data and resolve what you settled."
	}
	return count(len(o.ids), "transaction is", "transactions are") + " still open at " + service +
		". If new ones keep coming, stop its clients or remove the service, then settle again."
}

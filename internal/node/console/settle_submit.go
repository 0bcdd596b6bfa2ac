package console

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// settleCounts counts what a settle form has done, by the actions of the audit trail. Its transactions are changed
// concurrently.
type settleCounts struct {
	settled, dropped, aborted atomic.Int64
	unchanged                 atomic.Int64 // branches and transactions that had already been ended in the same way
	revoked                   atomic.Int64 // transactions that were settled as committed after a rollback request
	toResolve                 atomic.Bool  // a settled branch awaits a check of its data, which a message does not
}

func (c *settleCounts) String() string {
	var parts []string
	add := func(verb string, n int64, one, many string) {
		if n > 0 {
			parts = append(parts, verb+" "+count(n, one, many))
		}
	}
	add("settled", c.settled.Load(), "branch", "branches")
	add("dropped", c.dropped.Load(), "message", "messages")
	add("rolled back", c.aborted.Load(), "transaction", "transactions")
	unchanged, last := c.unchanged.Load(), len(parts)-1
	switch {
	case last < 0 && unchanged > 0:
		return "Everything in this form was already settled, so nothing has changed."
	case last < 0:
		return "Nothing has changed."
	case last > 0:
		parts = []string{strings.Join(parts[:last], ", "), parts[last]}
	}
	text := "You " + strings.Join(parts, " and ") + "."
	if unchanged > 0 {
		text += " " + count(unchanged, "other was", "others were") + " already settled."
	}
	if n := c.revoked.Load(); n > 0 {
		text += " The audit trail also lists " + count(n, "rollback", "rollbacks") + ", which only stopped the retries."
	}
	return text
}

// addSettled counts a branch that this form has settled.
func (c *settleCounts) addSettled(d *pendingKind, outcome string) {
	if d == pendingAction && outcome == "undone" {
		c.dropped.Add(1)
		return
	}
	c.settled.Add(1)
	if d != pendingAction {
		c.toResolve.Store(true)
	}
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
				return v.abortUndecided(ctx, id, service, &counts)
			})
		}
	}
	for _, d := range pendingKinds {
		if outcomes[d] != postponed {
			v.forEach(ctx, strings.Fields(v.Typed(d.Name+".branches")), &t, func(id, branch string) error {
				return v.settleBranch(ctx, id, branch, d, outcomes[d], &counts)
			})
		}
	}
	t.Text = counts.String()
	if service != "" {
		t.More = v.remainingWork(ctx, service, counts.toResolve.Load(), slices.Contains(slices.Collect(maps.Values(outcomes)), postponed))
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

// settleBranch settles a branch, which may have been settled with that outcome before, and adds the result to counts.
func (v *pageRequest) settleBranch(ctx context.Context, id, branch string, d *pendingKind, outcome string, counts *settleCounts) error {
	s := wire.Settlement{Outcome: outcome, Reason: v.Typed("reason"), Force: v.Typed(forceQuestion.Name) == "yes"}
	after, err := v.api.Settle(ctx, id, branch, s)
	// An undecided one-phase transaction must be rolled back before it can be settled. The rollback only has
	// to reach the log, so wait briefly and retry with a growing timeout.
	undecided := d == pendingDecision && hasReason(err, reason.NotDecided)
	for wait := 100 * time.Millisecond; undecided && hasReason(err, reason.NotDecided) && wait < 2*rollbackTimeout; wait *= 2 {
		_, _ = v.rollBackWithin(ctx, id, wait) // the next Settle reveals whether this took effect
		after, err = v.api.Settle(ctx, id, branch, s)
	}
	switch {
	case err != nil:
		return err
	case after.Replayed:
		counts.unchanged.Add(1)
		return nil
	case undecided && outcome == "committed":
		counts.revoked.Add(1)
	case undecided:
		counts.aborted.Add(1)
	}
	counts.addSettled(d, outcome)
	return nil
}

// abortUndecided rolls back a transaction that the preview found undecided, and settles its branches at the service. It
// adds both to counts.
func (v *pageRequest) abortUndecided(ctx context.Context, id, service string, counts *settleCounts) error {
	// The form's ids come from the browser, and a check may have become pending since the preview.
	open, err := v.api.Transaction(ctx, id)
	if err != nil {
		return err
	}
	if pendingCheck(&open) != nil {
		return reason.New(reason.NotDecided, "look up its client's local transaction, then decide it on its page",
			"it has a check, so it was not rolled back")
	}
	aborted, err := v.rollBackWithin(ctx, id, rollbackTimeout)
	if err != nil {
		return err
	}
	if !open.Terminal() {
		counts.aborted.Add(1)
	}
	// A transaction has at most one prepared branch at a service.
	owing := firstBranch(&aborted, func(b branch) bool {
		return b.Service == service && pendingKindOf(&aborted, b.Branch) == pendingRollback
	})
	if owing != nil {
		return v.settleBranch(ctx, id, owing.ID, pendingRollback, "rolled_back", counts)
	}
	if open.Terminal() {
		counts.unchanged.Add(1)
	}
	return nil
}

// remainingWork returns a message that says what is still open at the service, or "" if that cannot be read. toResolve
// says that the form has settled branches that need a resolution, and leftOpen that the operator has postponed some.
func (v *pageRequest) remainingWork(ctx context.Context, service string, toResolve, leftOpen bool) string {
	o, err := v.openWorkAt(ctx, service)
	switch {
	case err != nil:
		return ""
	case len(o.ids) == 0 && len(o.withCheck) > 0:
		return count(len(o.withCheck), "transaction with a check is", "transactions with a check are") +
			" still open at " + service + ". " + pendingCheckAdvice
	case len(o.ids) == 0 && toResolve:
		return "The locks are released, and nothing is open at " + service + ". Next, check the data and resolve what you settled."
	case len(o.ids) == 0:
		return "Nothing is open at " + service + "."
	}
	text := count(len(o.ids), "transaction is", "transactions are") + " still open at " + service + "."
	if !leftOpen {
		text += " If new ones keep coming, stop its clients or remove the service, then settle again."
	}
	return text
}

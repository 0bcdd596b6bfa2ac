package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type txnSettleCmd struct {
	clientFlags
	ID      string `arg:"" help:"Transaction ID."`
	Branch  string `arg:"" help:"Branch ID (1, 2, ...), as shown by assent txn get."`
	Outcome string `arg:"" enum:"committed,rolled_back,done,undone" help:"Outcome found in the participant's data: committed or rolled_back; for an action, done or undone."`
	Reason  string `required:"" help:"What was found, and by whom; stored with the transaction."`
	DryRun  bool   `help:"Show which keys would be released; change nothing."`
	Force   bool   `help:"Settle even if the service is responding. Not needed for a message that fails or is delayed."`
}

// Help is shown by --help.
func (*txnSettleCmd) Help() string {
	return `A lost participant's branches stay open, and their keys locked, until you end them. Inspect
its data, or a copy of it, and manually apply what is missing. Then record the outcome:

  assent txn list --service stock --state preparing
  assent txn rollback ID    # for those that are not decided yet
  assent txn list --service stock --state in_doubt
  assent txn settle ID 2 committed --reason "booked in the restored database" --dry-run
  assent txn settle ID 2 committed --reason "booked in the restored database"
  assent txn resolve ID --note "done"

An action is done if it is in effect, and undone if it is not:

  assent txn list --state stuck
  assent txn settle ID 1 undone --reason "refunded manually"

For a message (an after-commit action), undone drops one that fails and cancels one that is
delayed. Neither needs --force. An attempt that is in flight may still take effect.

  assent txn list --service mail --state failing
  assent txn settle ID 3 undone --reason "no such address"
  assent txn list --service mail --state outbox
  assent txn settle ID 3 undone --reason "the reminder is no longer needed"

Settling does not end a reservation: its confirm or cancel still runs once it can, and would repeat
what you have applied by hand. Use assent txn repair or assent txn discard instead.

The decision stands: an outcome that contradicts it is a hazard. A settlement cannot be
changed.

For the full procedure, see docs/reference/runbook.md, "What to do when".`
}

// Run ends the branch.
func (c *txnSettleCmd) Run(ctx context.Context, std *streams) error {
	body := rest.SettleBody{Outcome: c.Outcome, Reason: c.Reason, DryRun: c.DryRun, Force: c.Force}
	response, err := c.client().do(ctx, http.MethodPost, branchPath(c.ID, c.Branch)+":settle", body)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, func(out io.Writer, t *rest.Transaction) {
		if t.Replayed {
			fmt.Fprintf(out, "Branch %s was already settled as %s, so nothing has changed.\n\n", quoteIfNeeded(c.Branch), c.Outcome)
			t.Replayed = false // transactionText would describe a replayed submission
		}
		transactionText(out, t)
		reservationWarning(out, t, c.Branch, c.Outcome)
		heading := "KEYS THAT ARE FREE"
		if c.DryRun {
			heading = "KEYS THAT WOULD BE FREE"
			if t.State == wire.TxnCommitting && c.Outcome == "rolled_back" ||
				t.State == wire.TxnAborting && (c.Outcome == "committed" || c.Outcome == "done") {
				fmt.Fprintf(out, "\nThe decision stands: settling this branch as %s would cause a hazard.\n", c.Outcome)
			}
		}
		for i, key := range t.Releases {
			if i == 0 {
				fmt.Fprintf(out, "\n%s\n", heading)
			}
			fmt.Fprintln(out, quoteIfNeeded(key))
		}
	})
}

// reservationWarning is printed for every branch that may be a reservation, which only its service knows.
func reservationWarning(out io.Writer, t *rest.Transaction, branch, outcome string) {
	if t.OnePhase || outcome != "committed" && outcome != "rolled_back" {
		return
	}
	fmt.Fprintln(out, "\nIf this branch is a reservation, settling does not end it: its confirm or cancel still runs once it can.")
	fmt.Fprintf(out, "Before you correct its data by hand: assent txn discard %s --reason TEXT\n", quoteIfNeeded(t.ID+"/"+branch))
}

// unacknowledgedText prints advice for each branch whose participant fails to acknowledge the decision.
func unacknowledgedText(out io.Writer, t *rest.Transaction) {
	for _, b := range t.Branches {
		if b.LastError == "" || b.State != wire.BranchCommitting && b.State != wire.BranchRollingBack {
			continue
		}
		service := quoteIfNeeded(b.Service)
		fmt.Fprintf(out, "\n%s has not ended branch %s. Once it is fixed: assent service wake %s\n", service, quoteIfNeeded(b.ID), service)
		if isStuckReservation(&b) {
			name := quoteIfNeeded(t.ID + "/" + b.ID)
			fmt.Fprintf(out, "To run the statements of a corrected operations file: assent txn repair %s\n", name)
			fmt.Fprintf(out, "To run none, before you correct the data by hand: assent txn discard %s --reason TEXT\n", name)
			continue
		}
		fmt.Fprintf(out, "If it is permanently lost: assent txn settle %s %s OUTCOME --reason ... (see --help)\n",
			quoteIfNeeded(t.ID), quoteIfNeeded(b.ID))
		decision := "--commit"
		if b.State == wire.BranchRollingBack {
			decision = "--rollback"
		}
		fmt.Fprintln(out, wire.SettledReservationAdvice(quoteIfNeeded(t.ID+"/"+b.ID), decision))
	}
}

// settled reports whether an operator has settled a branch that is not yet resolved. After-commit actions
// do not count: settling one finishes it, and leaves nothing to resolve.
func settled(t *rest.Transaction) bool {
	return slices.ContainsFunc(t.Branches, func(b rest.Branch) bool {
		return b.Settlement != nil && b.Resolution == "" && b.When != afterCommit
	})
}

func settlementNote(s *rest.Settlement) string {
	return "settled as " + s.Outcome + ": " + quoteIfNeeded(s.Reason)
}

// payloadText prints a branch's operations, which an operator may need in order to repair it.
func payloadText(out io.Writer, b *rest.Branch) {
	for _, p := range b.Payloads {
		fmt.Fprintf(out, "\noperation of %s: %s\n", target(b.Service, b.Action), p)
	}
}

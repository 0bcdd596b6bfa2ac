package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

type txnRepairCmd struct {
	clientFlags
	Branch  []string `arg:"" optional:"" help:"The reservation, as ID/BRANCH or ID BRANCH."`
	Service string   `help:"Retry every failing reservation of this service instead."`
	Reason  string   `help:"What was corrected; stored in the audit trail."`
}

// Help is shown by --help.
func (*txnRepairCmd) Help() string {
	return `A reservation ends with the confirm or cancel that it was made under. If that is wrong,
correct the operations file of every instance of the agent. Then run the corrected statements:

  assent txn repair ID/1
  assent txn repair --service bank

The operation's reserve must be unchanged. If no statement can end it, use assent txn discard.

Exit codes: 0 the statements have run; 1 nothing was changed; 3 the attempt failed, and can be
repeated; 4 the request was rejected, for example because the file does not fit the reservation.
With --service, the code is that of the first failure.`
}

// Run retries the reservations. One that fails does not stop the others.
func (c *txnRepairCmd) Run(ctx context.Context, std *streams) error {
	body := rest.RepairBody{Reason: c.Reason}
	if (c.Service == "") == (len(c.Branch) == 0) {
		return &exitError{exitUsage, errors.New("name either a reservation, as ID/BRANCH, or --service")}
	}
	api := c.client()
	if c.Service == "" {
		return repairReservation(ctx, std, &c.clientFlags, api, strings.Join(c.Branch, "/"), body)
	}
	stuck, err := findBranches(ctx, api, input.Value(c.Service), "in_doubt", isStuckReservation)
	if err != nil {
		return err
	}
	skipped, err := findBranches(ctx, api, input.Value(c.Service), "hazard", maybeSettledReservation)
	if err != nil {
		return err
	}
	for _, b := range skipped { // its statements could repeat what an operator has applied
		settledText(std.err, b)
	}
	if len(stuck) == 0 {
		return &exitError{exitFailed, fmt.Errorf("no unsettled reservation is failing at %s\n"+
			"  to list those of resolved or forgotten transactions too: assent agent finish %s", quoteIfNeeded(c.Service), wire.DatabaseFlags)}
	}
	var failures []error
	for _, b := range stuck {
		if err := repairReservation(ctx, std, &c.clientFlags, api, b.name(), body); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", quoteIfNeeded(b.name()), err))
		}
	}
	if len(failures) > 0 {
		return fmt.Errorf("%d of %d reservations were not repaired:\n%w", len(failures), len(stuck), errors.Join(failures...))
	}
	return nil
}

// listedBranch is a branch with its transaction.
type listedBranch struct {
	*rest.Branch
	transaction *rest.Transaction
}

func (b listedBranch) name() string { return b.transaction.ID + "/" + b.ID }

// settledText prints the commands that end a settled reservation. They change nothing if it has already ended.
func settledText(out io.Writer, b listedBranch) {
	name, decided := quoteIfNeeded(b.name()), outcome.Committed
	if b.transaction.Abort != nil {
		decided = outcome.RolledBack
	}
	fmt.Fprintf(out, "%s: skipped, because it was settled: %s\n", name, quoteIfNeeded(b.Settlement.Reason))
	switch {
	case strings.HasPrefix(b.Settlement.Reason, outcome.DiscardPrefix):
		fmt.Fprintf(out, "  If the discard reported no result: assent txn discard %s --reason TEXT\n", name)
	case b.Settlement.Outcome == decided:
		fmt.Fprintf(out, "  If its data has not been corrected by hand: assent txn repair %s\n", name)
		fmt.Fprintf(out, "  Otherwise: assent txn discard %s --reason TEXT\n", name)
	default:
		fmt.Fprintf(out, "  Its statements would contradict the settlement: assent txn discard %s --reason TEXT\n", name)
	}
	fmt.Fprintf(out, "  Once it has ended and the data is correct: assent txn resolve %s --note TEXT\n", quoteIfNeeded(b.transaction.ID))
}

// findBranches returns each matching branch that a service has in the transactions of a state.
func findBranches(
	ctx context.Context, api *client, service, state string, matches func(*rest.Branch) bool,
) (found []listedBranch, err error) {
	query := url.Values{"service": {service}, "state": {state}}
	for {
		response, err := api.do(ctx, http.MethodGet, "/v1/transactions?"+query.Encode(), nil)
		if err != nil {
			return nil, err
		}
		page, err := read[rest.TransactionList](response)
		if err != nil {
			return nil, err
		}
		for _, t := range page.Transactions {
			for _, b := range t.Branches {
				if b.Service == service && matches(&b) {
					found = append(found, listedBranch{&b, &t})
				}
			}
		}
		if page.NextPageToken == "" {
			return found, nil
		}
		query.Set("page_token", page.NextPageToken)
	}
}

func isStuckReservation(b *rest.Branch) bool {
	return (&wire.Branch{State: b.State, LastError: b.LastError}).StuckReservation()
}

func maybeSettledReservation(b *rest.Branch) bool {
	return b.Action == "" && b.Settlement != nil && b.Settlement.Reason != wire.EndedByOldClusterReason && b.Resolution == ""
}

type txnDiscardCmd struct {
	clientFlags
	Branch []string `arg:"" help:"The reservation, as ID/BRANCH or ID BRANCH."`
	Reason string   `required:"" help:"Why, and who corrects the data; stored in the audit trail."`
}

// Help is shown by --help.
func (*txnDiscardCmd) Help() string {
	return `Ends a reservation without its confirm or cancel, and releases its keys. The decision stands,
and what the reservation has set aside stays so until you correct the data by hand.

  assent txn discard ID/1 --reason "the account is closed; refunded by hand"

Correct the data only after this command says so: a retry of the confirm or cancel may come first.

Exit codes: 0 it is discarded; 1 nothing was changed, for example because the confirm came first;
3 the result is unknown, so repeat the command; 4 the request was rejected.`
}

// Run discards the reservation.
func (c *txnDiscardCmd) Run(ctx context.Context, std *streams) error {
	body := rest.RepairBody{Discard: true, Reason: c.Reason}
	return repairReservation(ctx, std, &c.clientFlags, c.client(), strings.Join(c.Branch, "/"), body)
}

func repairReservation(ctx context.Context, std *streams, flags *clientFlags, api *client, name string, body rest.RepairBody) error {
	id, number, err := parseBranchName(name)
	if err == nil && number == 0 {
		err = fmt.Errorf("name the branch too, as in %s/1", id)
	}
	if err != nil {
		return &exitError{exitUsage, err}
	}
	branch := strconv.FormatUint(uint64(number), 10)
	response, err := api.do(ctx, http.MethodPost, branchPath(id, branch)+":repair", body)
	if err != nil {
		return err
	}
	r, err := read[rest.Repaired](response)
	if err != nil {
		return err
	}
	result := wire.RepairResult(r.Result)
	err = show(flags, std.out, response, func(out io.Writer, r *rest.Repaired) {
		fmt.Fprintf(out, "%s/%s: %s\n", id, branch, result.Text())
		if body.Discard && result.Fulfills(true) && r.Transaction != nil {
			discardedText(out, r.Transaction, branch)
		}
	})
	if err != nil {
		return err
	}
	err = repairError(result, body.Discard, r.Error)
	if err != nil && (result == wire.RepairRejected || wire.IsReservationFailure(r.Error)) {
		return fmt.Errorf("%w\n  if no corrected file can end it: assent txn discard %s/%s --reason TEXT", err, id, branch)
	}
	return err
}

// discardedText prints what an operator has to apply by hand.
func discardedText(out io.Writer, t *rest.Transaction, branch string) {
	if t.Abort != nil {
		fmt.Fprintln(out, "The transaction has aborted, so the data lacks the cancel of each operation.")
	} else {
		fmt.Fprintln(out, "The transaction has committed, so the data lacks the confirm of each operation.")
	}
	for _, b := range t.Branches {
		if b.ID != branch {
			continue
		}
		if b.Settlement != nil {
			fmt.Fprintln(out, "The branch was settled earlier. If someone has corrected its data, do not correct it again.")
		}
		payloadText(out, &b)
		if b.ResultsOmitted {
			fmt.Fprintf(out, "Its operations are omitted here. An identity with the role read-data can see them: assent txn get %s\n",
				quoteIfNeeded(t.ID))
		}
	}
	fmt.Fprintf(out, "\nOnce the data is correct: assent txn resolve %s --note TEXT\n", quoteIfNeeded(t.ID))
}

// repairError returns nil if a reservation has ended as requested.
func repairError(result wire.RepairResult, discard bool, cause string) error {
	switch {
	case result.Fulfills(discard):
		return nil
	case result == wire.RepairRejected:
		return &exitError{exitRefused, errors.New("the agent rejected the repair: " + quoteIfNeeded(cause))}
	case result == wire.RepairUnknown:
		return &exitError{exitUnknown, errors.New("the attempt failed: " + quoteIfNeeded(cause))}
	}
	return &exitError{exitFailed, errors.New("the result is " + quoteIfNeeded(string(result)))}
}

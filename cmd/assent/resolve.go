package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

type txnResolveCmd struct {
	clientFlags
	ID       string `arg:"" optional:"" help:"Transaction ID."`
	Restored bool   `help:"Instead of one ID, resolve every transaction that has ended and is a hazard only because of a restore."`
	Note     string `required:"" aliases:"reason" help:"What was found and done; stored with the transaction."`
	NoEffect bool   `help:"State that the aborted transaction has had no effect, which frees its idempotency key."`

	AfterCommit *string `enum:"run,drop" placeholder:"run|drop" help:"What to do with the after-commit actions that the hazard holds back; required if there are any."`
}

// Help is shown by --help.
func (*txnResolveCmd) Help() string {
	return `  assent txn resolve ID --note "booked 30 to account 2 manually"
  assent txn resolve ID --note "booked manually, the order stands" --after-commit run
  assent txn resolve ID --note "refunded, the order is void" --after-commit drop
  assent txn resolve ID --note "the provider has no such charge" --no-effect

A resolved transaction keeps its idempotency key, because you may have completed its work by hand.
With --no-effect, a retry with that key runs again, so first make sure that nothing is in effect or
still on its way. The transaction must have aborted, with only hazards of the kind unknown.
You can add --no-effect after a plain resolve, until the transaction moves to the history.

After a restore, assent recovery list says what to do, and resolves everything with one command.
To resolve only the restored transactions, after you have compared them with the services' records:

  assent txn list --state restored
  assent txn resolve --restored --note "matches the services" --after-commit run

This skips transactions that have not ended, and those with a branch that is a hazard, unless the
old cluster has committed all of their branches. It is safe to repeat.
Exit codes: 0 none are left; 3 some have not ended yet; 1 some need your decision.`
}

// Run resolves the transaction, or all restored transactions, and records the note.
func (c *txnResolveCmd) Run(ctx context.Context, std *streams) error {
	switch {
	case c.Restored && c.ID != "":
		return &exitError{exitUsage, errors.New("specify a transaction or --restored, not both")}
	case c.Restored && c.NoEffect:
		return &exitError{exitUsage, errors.New("a restored transaction always keeps its idempotency key: omit --no-effect")}
	case c.Restored:
		return c.resolveRestored(ctx, std)
	case c.ID == "":
		return &exitError{exitUsage, errors.New("specify a transaction, or --restored for all hazards that a restore caused")}
	}
	response, err := c.resolve(ctx, c.ID)
	switch {
	case rejectedAs(err, reason.AfterCommitUndecided) && c.AfterCommit == nil:
		return fmt.Errorf("%w\n  add --after-commit run, or --after-commit drop", err)
	case rejectedAs(err, reason.NotAHazard):
		return fmt.Errorf("%w\n  assent txn get %s shows its details", err, c.ID)
	case err != nil:
		return err
	}
	return show(&c.clientFlags, std.out, response, transactionText)
}

func (c *txnResolveCmd) resolve(ctx context.Context, id string) ([]byte, error) {
	body := rest.ResolveBody{Note: c.Note, NoEffect: c.NoEffect}
	if c.AfterCommit != nil {
		body.AfterCommit = *c.AfterCommit
	}
	return c.client().do(ctx, http.MethodPost, transactionPath(id)+"/resolve", body)
}

func rejectedAs(err error, code reason.Code) bool {
	var refused *rejection
	return errors.As(err, &refused) && refused.Reason == string(code)
}

// resolveSummary counts what `assent txn resolve --restored` did with the listed transactions.
type resolveSummary struct {
	Resolved     int `json:"resolved"`
	Already      int `json:"already_resolved,omitzero"` // by another request, whose note and choice apply
	NotEnded     int `json:"not_ended"`
	HeldMessages int `json:"held_messages"` // skipped for lack of --after-commit
	BranchHazard int `json:"branch_hazard"` // skipped because a blanket note would hide known damage
}

// resolveRestored prints the summary even after an error, since some may have been resolved by then.
func (c *txnResolveCmd) resolveRestored(ctx context.Context, std *streams) error {
	var sum resolveSummary
	stopped := c.resolvePages(ctx, &sum)
	encoded, err := rest.Encode(sum)
	if err == nil {
		err = show(&c.clientFlags, std.out, encoded, resolveSummaryText)
	}
	switch {
	case stopped != nil:
		return fmt.Errorf("%w\n  the command stopped before the end of the list; it is safe to repeat", stopped)
	case err != nil:
		return err
	case sum.HeldMessages+sum.BranchHazard > 0:
		return &exitError{exitFailed, errors.New("some restored transactions need your decision: assent txn list --state restored")}
	case sum.NotEnded > 0:
		return &exitError{exitUnknown, errors.New("some restored transactions have not ended: assent txn list --state restored")}
	}
	return nil
}

// resolvePages relies on page tokens being positions in the order of ids: resolving a
// transaction removes it from the list, but does not shift later pages.
func (c *txnResolveCmd) resolvePages(ctx context.Context, sum *resolveSummary) error {
	query := url.Values{"state": {"restored"}, "page_size": {"1000"}}
	for {
		response, err := c.client().do(ctx, http.MethodGet, "/v1/transactions?"+query.Encode(), nil)
		if err != nil {
			return err
		}
		page, err := read[rest.TransactionList](response)
		if err != nil {
			return err
		}
		for i := range page.Transactions {
			if err := c.resolveListed(ctx, &page.Transactions[i], sum); err != nil {
				return fmt.Errorf("transaction %s: %w", page.Transactions[i].ID, err)
			}
		}
		if page.NextPageToken == "" {
			return nil
		}
		query.Set("page_token", page.NextPageToken)
	}
}

func (c *txnResolveCmd) resolveListed(ctx context.Context, t *rest.Transaction, sum *resolveSummary) error {
	switch {
	case !ended(t):
		sum.NotEnded++
		return nil
	case hazardousBranch(t) && !committedEverywhere(t):
		sum.BranchHazard++
		return nil
	}
	switch _, err := c.resolve(ctx, t.ID); {
	case rejectedAs(err, reason.AfterCommitUndecided):
		sum.HeldMessages++
	case err == nil:
		sum.Resolved++
	case rejectedAs(err, reason.NotAHazard):
		// The transaction has ended, so NOT_A_HAZARD means that it was already resolved, either by another
		// operator or by an earlier attempt whose response was lost.
		sum.Already++
	default:
		return err
	}
	return nil
}

// committedEverywhere reports whether every branch of an aborted transaction has turned out to be committed. That is
// the usual state of a transaction that the old cluster finished after the backup, and needs no repair.
func committedEverywhere(t *rest.Transaction) bool {
	return !slices.ContainsFunc(t.Branches, func(b rest.Branch) bool { return b.Hazard != "committed" })
}

func resolveSummaryText(out io.Writer, sum *resolveSummary) {
	fmt.Fprintf(out, "resolved: %d\n", sum.Resolved)
	for _, skipped := range []struct {
		count       int
		why, advice string
	}{
		{sum.Already, "already resolved", "the earlier note and after-commit choice apply"},
		{sum.NotEnded, "not ended", "retry later; a paused cluster first needs: assent cluster release"},
		{sum.HeldMessages, "with held messages", "add --after-commit run, or --after-commit drop"},
		{sum.BranchHazard, "with a branch that is a hazard", "assent recovery list says what to do about each"},
	} {
		if skipped.count > 0 {
			fmt.Fprintf(out, "skipped, %s: %d (%s)\n", skipped.why, skipped.count, skipped.advice)
		}
	}
}

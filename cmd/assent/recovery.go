package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// recoveryCmd is `assent recovery`.
type recoveryCmd struct {
	List    recoveryListCmd    `cmd:"" help:"List the transactions that are in question, each with one thing to do."`
	Commit  recoveryCommitCmd  `cmd:"" help:"Commit the orphans of a transaction, if the list advises that."`
	Cancel  recoveryCancelCmd  `cmd:"" help:"Cancel the orphans of a transaction, if the list advises that."`
	Resolve recoveryResolveCmd `cmd:"" help:"Resolve the whole list, once the books balance."`
}

type recoveryListCmd struct{ clientFlags }

// Help is shown by --help.
func (*recoveryListCmd) Help() string {
	return `Lists the hazards, orphans and lost commits of all services, by transaction. Each entry
shows what its databases hold now. Do what it says once, and list again: a cancel or a commit
may lead to a further step. Assent cannot see a repair that you make yourself, so that entry
stays as it is until you resolve the list.

With --output json and the role read-data, the list includes the payloads of its hazards.

The command changes nothing. The exit code is 1 if the list has entries, or if it is incomplete
because a database cannot be read or has not been compared yet.`
}

// Run prints the list.
func (c *recoveryListCmd) Run(ctx context.Context, std *streams) error {
	api := c.client()
	list, err := readRecovery(ctx, api)
	if err == nil && c.Output == "json" {
		err = addPayloads(ctx, api, list.Entries, func(e *rest.RecoveryEntry) bool { return e.Unresolved })
	}
	if err != nil {
		return err
	}
	response, err := rest.Encode(list)
	if err != nil {
		return err
	}
	switch err := show(&c.clientFlags, std.out, response, recoveryText); {
	case err != nil:
		return err
	case len(list.Entries) > 0:
		return &exitError{exitFailed, errors.New("some transactions are in question")}
	case isIncomplete(list):
		return &exitError{exitFailed, errors.New("the list is incomplete")}
	}
	return nil
}

func isIncomplete(list *rest.RecoveryList) bool {
	return slices.ContainsFunc(list.Notes, func(note string) bool { return strings.HasPrefix(note, wire.IncompleteNote) })
}

// addPayloads reads the transactions of the wanted entries again, because the pages omit payloads to stay small.
func addPayloads(ctx context.Context, api *client, entries []rest.RecoveryEntry, wanted func(*rest.RecoveryEntry) bool) error {
	for i := range entries {
		e := &entries[i]
		if !wanted(e) {
			continue
		}
		id, listed := e.Transaction.ID, e.Transaction.Branches
		response, err := api.do(ctx, http.MethodGet, transactionPath(id), nil)
		if err == nil {
			e.Transaction, err = read[rest.Transaction](response)
		}
		if err != nil {
			return fmt.Errorf("transaction %s: %w", quoteIfNeeded(id), err)
		}
		for j := range min(len(listed), len(e.Transaction.Branches)) {
			if b := &e.Transaction.Branches[j]; len(b.Payloads) == 0 {
				b.Payloads = listed[j].Payloads // the operations to reverse, which only the list has
			}
		}
	}
	return nil
}

// readRecovery returns all pages as one.
func readRecovery(ctx context.Context, api *client) (*rest.RecoveryList, error) {
	all := &rest.RecoveryList{Entries: []rest.RecoveryEntry{}}
	for path := "/v1/recovery"; ; {
		response, err := api.do(ctx, http.MethodGet, path, nil)
		if err != nil {
			return nil, err
		}
		page, err := read[rest.RecoveryList](response)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(page.Entries, func(e rest.RecoveryEntry) bool { return e.Transaction == nil }) {
			return nil, &exitError{exitUnknown, errors.New("an entry has no transaction: is the server an Assent coordinator?")}
		}
		all.Entries, all.Notes = append(all.Entries, page.Entries...), append(all.Notes, page.Notes...)
		if page.NextPageToken == "" {
			return all, nil
		}
		path = "/v1/recovery?page_token=" + url.QueryEscape(page.NextPageToken)
	}
}

// finishFlags are the arguments of a request that ends orphans.
type finishFlags struct {
	clientFlags
	ID     string `arg:"" help:"Transaction ID."`
	Reason string `required:"" placeholder:"TEXT" help:"Reason to record in the audit trail."`
}

func (c *finishFlags) finish(ctx context.Context, std *streams, outcome wire.RecoveryAction, kept []string) error {
	response, err := c.client().do(ctx, http.MethodPost, transactionPath(c.ID)+"/finish",
		rest.FinishOrphansBody{Outcome: string(outcome), Kept: kept, Reason: c.Reason})
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, func(out io.Writer, e *rest.RecoveryEntry) {
		if e.Transaction != nil {
			fmt.Fprintf(out, "%s\n%s", entryHeading(e), entryDetails(e))
		}
	})
}

type recoveryCommitCmd struct{ finishFlags }

// Run commits the orphans.
func (c *recoveryCommitCmd) Run(ctx context.Context, std *streams) error {
	return c.finish(ctx, std, wire.ActionCommit, nil)
}

type recoveryCancelCmd struct {
	finishFlags
	Kept []string `placeholder:"SERVICE" help:"The services that have kept their commit, as the list names them."`
}

// Help is shown by --help.
func (*recoveryCancelCmd) Help() string {
	return `Rolls back the branches of a transaction that are still prepared or reserved. If the transaction
has committed, that needs proof that its deciding database has lost the local commit. The
databases are read again first, and the request is rejected if the advice has changed.`
}

// Run cancels the orphans.
func (c *recoveryCancelCmd) Run(ctx context.Context, std *streams) error {
	var kept []string
	for _, service := range c.Kept {
		kept = append(kept, input.Value(service))
	}
	return c.finish(ctx, std, wire.ActionCancel, kept)
}

type recoveryResolveCmd struct {
	clientFlags
	Count  int    `required:"" placeholder:"N" help:"Number of transactions to resolve, as the list prints it."`
	Reason string `required:"" placeholder:"TEXT" help:"What you checked and repaired; stored in the audit trail."`
}

// Help is shown by --help.
func (*recoveryResolveCmd) Help() string {
	return `Resolves the hazards and the lost commits in assent recovery list. Save that list first, with
--output json, because the payloads and the databases' old records are deleted afterwards.

The command ends no orphan, and drops no message: held messages are sent. A transaction that the
restored cluster has aborted cannot send its messages, so the command prints their payloads.
That needs the role read-data. Without it, nothing is resolved if such a message may be owed.

Nothing is resolved if the count has changed, or while one of the transactions still has a
prepared branch or cannot be read. If the command is interrupted, list again, and repeat it.

Exit codes: 0 they are resolved; 4 nothing was resolved, or the list changed meanwhile.`
}

// recoveryResolved is the result of `assent recovery resolve`.
type recoveryResolved struct {
	Resolved int `json:"resolved"`
	Orphans  int `json:"orphans"` // transactions that stay in the list
	// Unsent are the aborted transactions whose messages may be owed, as they were before the resolution deleted their payloads.
	Unsent []rest.Transaction `json:"unsent,omitempty"`
}

// Run resolves the list.
func (c *recoveryResolveCmd) Run(ctx context.Context, std *streams) error {
	if strings.TrimSpace(c.Reason) == "" {
		return &exitError{exitUsage, errors.New("--reason is blank: describe what you checked and repaired")}
	}
	api := c.client()
	list, err := readComparedRecovery(ctx, api)
	if err != nil {
		return err
	}
	count, unfinished := countResolvable(list.Entries)
	switch {
	case unfinished > 0:
		return &exitError{exitRefused, fmt.Errorf("%d of the transactions cannot be resolved yet: assent recovery list says why", unfinished)}
	case count != c.Count && count > 0: // with none left, this may be a retry
		return &exitError{exitRefused, fmt.Errorf("%d transactions are to be resolved, not %d: read assent recovery list again", count, c.Count)}
	}
	if err := readUnsent(ctx, api, list.Entries); err != nil {
		return err
	}
	var result recoveryResolved
	stopped := c.resolveLostCommits(ctx, api, list.Entries) // first: if a list has grown, the hazards keep their payloads
	if stopped == nil {
		stopped = c.resolveHazards(ctx, api, list.Entries, &result)
	}
	if stopped == nil {
		result.Resolved, result.Orphans = count, len(list.Entries)-count
	}
	encoded, err := rest.Encode(result)
	if err == nil && (stopped == nil || len(result.Unsent) > 0) {
		err = show(&c.clientFlags, std.out, encoded, recoveryResolvedText)
	}
	if stopped != nil {
		return fmt.Errorf("%w\n  some may be resolved already: assent recovery list shows the rest", stopped)
	}
	return err
}

// readComparedRecovery first has the services compared that lack a commit without listing it, such as a canceled one.
// Their next comparison would otherwise report the transaction again, after it has been resolved.
func readComparedRecovery(ctx context.Context, api *client) (*rest.RecoveryList, error) {
	list, err := readRecovery(ctx, api)
	if err != nil {
		return nil, err
	}
	behind := map[string]bool{}
	for _, e := range list.Entries {
		for _, r := range e.Records {
			state := evidence.State(r.State)
			if e.Transaction.State == wire.TxnCommitted && !r.Listed && (state == evidence.Absent || state == evidence.RolledBack) {
				behind[r.Service] = true
			}
		}
	}
	if len(behind) == 0 {
		return list, nil
	}
	for _, service := range slices.Sorted(maps.Keys(behind)) {
		if _, err := verifyService(ctx, api, service); err != nil {
			return nil, fmt.Errorf("verify %s: %w", quoteIfNeeded(service), err)
		}
	}
	return readRecovery(ctx, api)
}

// countResolvable counts the entries that are more than orphans, and how many of those must wait.
func countResolvable(entries []rest.RecoveryEntry) (count, unfinished int) {
	for _, e := range entries {
		if e.Unresolved || slices.ContainsFunc(e.Records, func(r rest.DatabaseRecord) bool { return r.Listed }) {
			count++
			if e.Unfinished {
				unfinished++
			}
		}
	}
	return count, unfinished
}

func (c *recoveryResolveCmd) resolveLostCommits(ctx context.Context, api *client, entries []rest.RecoveryEntry) error {
	lost := map[string]uint32{}
	for _, e := range entries {
		for _, r := range e.Records {
			if r.Listed {
				lost[r.Service]++
			}
		}
	}
	for _, service := range slices.Sorted(maps.Keys(lost)) {
		body := rest.ResolveLostCommitsBody{Count: lost[service], Reason: c.Reason}
		if _, err := api.do(ctx, http.MethodPost, servicePath(service)+":resolve", body); err != nil {
			return fmt.Errorf("service %s: %w", quoteIfNeeded(service), err)
		}
	}
	return nil
}

func (c *recoveryResolveCmd) resolveHazards(ctx context.Context, api *client, entries []rest.RecoveryEntry, r *recoveryResolved) error {
	for _, e := range entries {
		if !e.Unresolved {
			continue
		}
		t, body := e.Transaction, rest.ResolveBody{Note: c.Reason, AfterCommit: "run"}
		if t.Abort != nil {
			body.AfterCommit = "drop" // it has nothing in the outbox, so this only acknowledges that its messages cannot run
		}
		if mayOweMessages(&e) {
			r.Unsent = append(r.Unsent, *t)
		}
		_, err := api.do(ctx, http.MethodPost, transactionPath(t.ID)+"/resolve", body)
		if err != nil && !rejectedAs(err, reason.NotAHazard) { // see resolveListed
			return fmt.Errorf("transaction %s: %w", quoteIfNeeded(t.ID), err)
		}
	}
	return nil
}

// mayOweMessages reports whether a transaction with messages has aborted here, although its work may stand.
func mayOweMessages(e *rest.RecoveryEntry) bool {
	t, action := e.Transaction, wire.RecoveryAction(e.Action)
	mayStand := hazardousBranch(t) || action == wire.ActionCompare || action == wire.ActionRepeat
	return e.Unresolved && t.Abort != nil && mayStand && slices.ContainsFunc(t.Branches, isMessage)
}

// readUnsent adds the payloads of the messages that may be owed. It fails if one is withheld, because a resolution deletes it.
func readUnsent(ctx context.Context, api *client, entries []rest.RecoveryEntry) error {
	if err := addPayloads(ctx, api, entries, mayOweMessages); err != nil {
		return err
	}
	withheld := func(b rest.Branch) bool { return isMessage(b) && b.ResultsOmitted && len(b.Payloads) == 0 }
	for i := range entries {
		if e := &entries[i]; mayOweMessages(e) && slices.ContainsFunc(e.Transaction.Branches, withheld) {
			return &exitError{exitRefused, fmt.Errorf("nothing was resolved: transaction %[1]s has an unsent message whose payload "+
				"cannot be printed, and would be deleted\n  repeat the command with the role read-data, or give the payload up: "+
				"assent txn resolve %[1]s --note TEXT --after-commit drop", quoteIfNeeded(e.Transaction.ID))}
		}
	}
	return nil
}

func isMessage(b rest.Branch) bool { return b.When == "after_commit" }

package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/search"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// recoveryText prints entries with the same details together, since a restore leaves hundreds that are alike.
func recoveryText(out io.Writer, list *rest.RecoveryList) {
	var order []string
	headings, byAction := map[string][]string{}, map[string]int{}
	for i := range list.Entries {
		e := &list.Entries[i]
		details := entryDetails(e)
		if headings[details] == nil {
			order = append(order, details)
		}
		headings[details] = append(headings[details], entryHeading(e))
		byAction[quoteIfNeeded(e.Action)]++
	}
	for _, details := range order {
		fmt.Fprintf(out, "%s\n%s\n", strings.Join(headings[details], "\n"), details)
	}
	for _, note := range list.Notes {
		fmt.Fprintln(out, quoteIfNeeded(note))
	}
	if len(list.Entries) == 0 && isIncomplete(list) {
		fmt.Fprintln(out, "No transaction is listed so far. List again once those databases have been compared.")
		return
	}
	if len(list.Entries) == 0 {
		fmt.Fprintln(out, "No transaction is in question.")
		return
	}
	var totals []string
	for _, action := range slices.Sorted(maps.Keys(byAction)) {
		totals = append(totals, fmt.Sprintf("%s %d", action, byAction[action]))
	}
	fmt.Fprintf(out, "To do: %s.\n", strings.Join(totals, ", "))
	if count, unfinished := countResolvable(list.Entries); count > 0 && unfinished == 0 {
		fmt.Fprintf(out, "Once that is done and the books balance:\n  $ assent recovery resolve --count %d --reason TEXT\n", count)
	} else {
		fmt.Fprintln(out, "Then list again.")
	}
}

// entryHeading has what an operator needs to find the transaction in the application's data.
func entryHeading(e *rest.RecoveryEntry) string {
	t := e.Transaction
	parts := append([]string{quoteIfNeeded(t.ID)}, search.FormatLabels(t.Labels)...)
	if t.IdempotencyKey != "" {
		parts = append(parts, "key "+quoteIfNeeded(t.IdempotencyKey))
	}
	return strings.Join(append(parts, keyTexts(t)...), "  ")
}

func entryDetails(e *rest.RecoveryEntry) string {
	var databases, actions, messages []string
	for _, r := range e.Records {
		databases = append(databases, quoteIfNeeded(r.Service+": "+strings.ReplaceAll(recordText(e, r), "_", " ")))
	}
	for _, b := range e.Transaction.Branches {
		switch text := quoteIfNeeded(target(b.Service, b.Action) + ": " + strings.ReplaceAll(string(b.State), "_", " ")); b.When {
		case "before_commit":
			actions = append(actions, text)
		case "after_commit":
			messages = append(messages, text)
		}
	}
	var text strings.Builder
	p := findingPrinter{out: &text}
	p.line("Databases", strings.Join(databases, ", "))
	p.line("Actions", strings.Join(actions, ", "))
	p.line("Messages", strings.Join(messages, ", "))
	p.line("What to do", quoteIfNeeded(e.Action+": "+e.Advice))
	for _, b := range e.Transaction.Branches {
		kept := slices.ContainsFunc(e.Records, func(r rest.DatabaseRecord) bool {
			return fmt.Sprint(r.Branch) == b.ID && (r.State == string(evidence.Committed) || r.State == string(evidence.CleanedUp))
		})
		if e.Action == string(wire.ActionReverse) && kept {
			p.line("To reverse", quoteIfNeeded(b.Service+": "+operationsText(&b)))
		}
	}
	for _, command := range e.Commands {
		p.command(quoteIfNeeded(command))
	}
	return text.String()
}

func operationsText(b *rest.Branch) string {
	switch {
	case len(b.Payloads) > 0:
		return fmt.Sprintf("%s", b.Payloads)
	case b.ResultsOmitted:
		return "not shown (operations need the role read-data, and large ones are left out)"
	}
	return "the service has not reported its operations, so find them by the labels and keys"
}

// recordText calls an absent record lost if its transaction has committed.
func recordText(e *rest.RecoveryEntry, r rest.DatabaseRecord) string {
	if evidence.State(r.State) == evidence.Absent && e.Transaction.State == wire.TxnCommitted {
		return string(evidence.Lost)
	}
	return r.State
}

func recoveryResolvedText(out io.Writer, r *recoveryResolved) {
	for _, t := range r.Unsent {
		for _, b := range t.Branches {
			if isMessage(b) {
				fmt.Fprintf(out, "%s: this cluster has not sent its message to %s. It is owed only if the work stands, and it has not arrived.\n",
					quoteIfNeeded(t.ID), quoteIfNeeded(target(b.Service, b.Action)))
				payloadText(out, &b)
			}
		}
	}
	fmt.Fprintf(out, "resolved: %d\n", r.Resolved)
	if r.Orphans > 0 {
		fmt.Fprintf(out, "with orphans that are still to be ended: %d (assent recovery list)\n", r.Orphans)
	}
}

package main

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/assent-tx/assent/internal/node/search"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/escape"
)

// This file formats human-readable output. Untrusted text is quoted if it would not display faithfully.

// escapingWriter escapes terminal control characters, because results, errors and names come from untrusted
// sources. It uses JSON escapes, so a JSON response still decodes to the same value.
type escapingWriter struct{ io.Writer }

// Write implements io.Writer.
func (v escapingWriter) Write(p []byte) (int, error) { return escape.Writer(v.Writer).Write(p) }

func table(out io.Writer, head ...string) *tabwriter.Writer {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row(w, head...)
	return w
}

func row(w io.Writer, cells ...string) {
	for i, c := range cells {
		cells[i] = quoteIfNeeded(c)
		if c == "" {
			cells[i] = "-"
		}
	}
	fmt.Fprintln(w, strings.Join(cells, "\t"))
}

func optional(w io.Writer, name, value string) {
	if value != "" {
		row(w, name, value)
	}
}

// quoteIfNeeded quotes untrusted text if it contains unprintable characters, such as a newline, or has leading
// or trailing white space.
func quoteIfNeeded(s string) string {
	unprintable := func(c rune) bool { return !unicode.IsPrint(c) } // includes bidirectional controls
	if strings.ContainsFunc(s, unprintable) || strings.TrimSpace(s) != s {
		return fmt.Sprintf("%q", s)
	}
	return s
}

// shellWord quotes s, if necessary, so that a shell reads it as one word.
func shellWord(s string) string {
	for _, c := range s {
		switch {
		case c < 0x80 && (unicode.IsLetter(c) || unicode.IsDigit(c)), strings.ContainsRune("-_./:@%+=,", c):
		default:
			return "'" + strings.ReplaceAll(quoteIfNeeded(s), "'", `'\''`) + "'"
		}
	}
	return s
}

func servicePath(name string) string { return "/v1/services/" + url.PathEscape(name) }

func transactionPath(id string) string { return "/v1/transactions/" + url.PathEscape(id) }

func branchPath(id, branch string) string {
	return transactionPath(id) + "/branches/" + url.PathEscape(branch)
}

// ended reports whether every branch has carried out the decision, apart from after-commit actions.
// A restored transaction stays in the state aborting until it is resolved, even if they have.
func ended(t *rest.Transaction) bool {
	return t.State == wire.TxnCommitted || t.State == wire.TxnAborted || t.Restored && !t.EndedAt.IsZero()
}

// hazardousBranch reports whether a branch ended, or may have ended, otherwise than decided. A
// restored transaction is a hazard even without one.
func hazardousBranch(t *rest.Transaction) bool {
	return slices.ContainsFunc(t.Branches, func(b rest.Branch) bool { return b.Hazard != "" || b.State == wire.BranchHazard })
}

// hazardRows explain why a transaction needs an operator.
func hazardRows(w io.Writer, t *rest.Transaction) {
	const restored = "it was undecided in the backup, and the old cluster may have ended it differently"
	switch {
	case t.Restored && t.Hazard && !ended(t):
		row(w, "RESTORED", restored+"; resolve it once it has ended")
	case t.Restored && t.Hazard:
		row(w, "RESTORED", restored+"; compare its services and providers, then: "+resolveCommand(t))
	case t.Restored:
		row(w, "RESTORED", "it was undecided in the backup, and has been resolved")
	}
	switch {
	case t.Hazard && (!t.Restored || hazardousBranch(t)):
		row(w, "HAZARD", "a branch ended, or may have ended, contrary to the decision; repair it, then run: "+resolveCommand(t))
	case settled(t):
		row(w, "SETTLED", "by an operator; when nothing is left to do: "+resolveCommand(t))
	}
	switch {
	case t.KeyFreeable:
		row(w, "KEY BLOCKED", "if nothing took effect, free the idempotency key: "+resolveCommand(t)+" --no-effect")
	case t.KeyFreed:
		row(w, "KEY FREED", "an operator has found no effect, so a retry with the idempotency key runs again")
	}
}

// missingParts returns the branches of a committed transaction that have not taken effect, and never will. They stay
// listed after the transaction is resolved.
func missingParts(t *rest.Transaction) []unfinishedGroup {
	var lost, dropped []string
	for _, b := range t.Branches {
		switch name := target(b.Service, b.Action); {
		case t.Abort != nil:
		case b.Hazard == "rolled_back", b.Hazard == "undone":
			lost = append(lost, name)
		case b.State == wire.BranchDropped && (b.Settlement == nil || b.Settlement.Reason != wire.EndedByOldClusterReason):
			dropped = append(dropped, name)
		}
	}
	return slices.DeleteFunc([]unfinishedGroup{
		{"LOST", "ended without its changes, although the transaction committed", lost},
		{"DROPPED", "taken out of the outbox by an operator", dropped},
	}, func(g unfinishedGroup) bool { return len(g.names) == 0 })
}

func transactionText(out io.Writer, t *rest.Transaction) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row(w, "TRANSACTION", t.ID)
	row(w, "STATE", string(t.State))
	if t.IdempotencyKey != "" {
		row(w, "IDEMPOTENCY KEY", t.IdempotencyKey)
	}
	for _, label := range search.FormatLabels(t.Labels) {
		row(w, "LABEL", label)
	}
	if t.Abort != nil {
		row(w, "REASON", abortText(t.Abort))
		if t.Abort.Retry {
			row(w, "RETRY", "retrying the work in a new transaction may succeed")
		}
	}
	hazardRows(w, t)
	for _, left := range slices.Concat(missingParts(t), unfinishedActions(t)) {
		row(w, left.label, strings.Join(left.names, ", ")+": "+left.meaning)
	}
	if t.WaitsFor != nil {
		holders := cmp.Or(strings.Join(t.WaitsFor.For, ", "), "other transactions") // the IDs require the role read
		row(w, "WAITS FOR", fmt.Sprintf("%s (%s), held or requested by %s", quoteIfNeeded(t.WaitsFor.Key), t.WaitsFor.Mode, holders))
	}
	if t.AwaitsLocalCommit {
		row(w, "WAITS FOR", "its client's local commit, and the check by that database's agent")
	}
	if t.Replayed {
		row(w, "REPLAYED", "the ID or idempotency key was already known: this is the outcome of the earlier submission")
	}
	for _, at := range []struct {
		name string
		time rest.Time
	}{{"BEGAN", t.BeganAt}, {"DECIDED", t.DecidedAt}, {"ENDED", t.EndedAt}} {
		if !at.time.IsZero() {
			row(w, at.name, at.time.Format(time.RFC3339Nano))
		}
	}
	for _, k := range t.Keys {
		key := fmt.Sprintf("%s=%s (%s)", k.Service, quoteIfNeeded(k.Key), k.Mode)
		if slices.Contains(t.LockedServices, k.Service) {
			row(w, "KEY STILL LOCKED", key)
		} else {
			row(w, "KEY", key)
		}
	}
	if t.KeysOmitted {
		row(w, "KEY", "and others that are not recorded")
	}
	if t.Archived {
		row(w, "ARCHIVED", "it comes from the history, which keeps no payloads")
	}
	if t.ResultsOmitted {
		row(w, "RESULTS", "omitted with the branches: only the outcome of its idempotency key is still known")
	}
	_ = w.Flush() // writes to a buffer, so it cannot fail
	if len(t.Branches) == 0 {
		return
	}
	fmt.Fprintln(out)
	w = table(out, "BRANCH", "SERVICE", "STATE", "VOTE", "TRIES", "NOTE")
	for _, b := range t.Branches {
		row(w, b.ID, target(b.Service, b.Action), string(b.State), b.Vote, fmt.Sprint(b.Attempts), branchNote(&b))
	}
	_ = w.Flush() // writes to a buffer, so it cannot fail
	unacknowledgedText(out, t)
	pendingActionsText(out, t)
	for _, b := range t.Branches {
		payloadText(out, &b)
		if len(b.Result) > 0 {
			b.Results = []jsontext.Value{b.Result}
		}
		for _, r := range b.Results {
			fmt.Fprintf(out, "\nresult of %s: %s\n", target(b.Service, b.Action), r)
		}
	}
	if slices.ContainsFunc(t.Branches, func(b rest.Branch) bool { return b.ResultsOmitted }) {
		fmt.Fprintln(out, "\nData is omitted if it is too large, if it is no longer stored, or if you lack the read-data role.")
		fmt.Fprintln(out, "Only the owner sees the results in the history.")
	}
}

func branchNote(b *rest.Branch) string {
	var notes []string
	switch b.When {
	case afterCommit:
		notes = append(notes, "after the commit")
	case "check":
		if localcommit.IsCheck(b.Action) {
			notes = append(notes, "its local commit decides")
		} else {
			notes = append(notes, "decides if the client is silent")
		}
	}
	if b.Own {
		notes = append(notes, "prepared by the client")
	}
	if b.Order != "" {
		notes = append(notes, orderKeysText(b))
	}
	// do not attribute an operator's settlement to the service
	if b.Hazard != "" && b.Action == "" && (b.Settlement == nil || b.Settlement.Outcome != b.Hazard) {
		notes = append(notes, "reports "+b.Hazard)
	}
	if b.Settlement != nil {
		notes = append(notes, settlementNote(b.Settlement))
	}
	if b.Resolution != "" {
		notes = append(notes, "resolved: "+quoteIfNeeded(b.Resolution))
	}
	if b.ResultsOmitted {
		notes = append(notes, "data omitted")
	}
	if !b.FailingSince.IsZero() {
		notes = append(notes, "failing since "+b.FailingSince.Format(time.RFC3339))
	}
	if b.LastError != "" {
		notes = append(notes, "last error: "+quoteIfNeeded(b.LastError))
	}
	if !b.RetryAt.IsZero() {
		at := "next attempt at "
		if b.When == afterCommit && b.Attempts == 0 {
			at = "due at "
		}
		notes = append(notes, at+b.RetryAt.Format(time.RFC3339))
	}
	return strings.Join(notes, "; ")
}

func abortText(a *rest.Abort) string {
	text := a.Reason
	if a.Service != "" {
		text += " by " + a.Service
	}
	if a.Position != nil && *a.Position > 0 { // most services have only one operation
		text += " at " + wire.DescribePosition(*a.Position, reason.Code(a.Reason), a.Service)
	}
	if a.Code != "" {
		text += " (" + quoteIfNeeded(a.Code) + ")"
	}
	if a.Message != "" {
		text += ": " + quoteIfNeeded(a.Message)
	}
	return text
}

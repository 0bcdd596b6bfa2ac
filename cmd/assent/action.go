package main

import (
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/assent-tx/assent/internal/node/rm/protoschema"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// This file registers actions, and displays the actions of services and transactions.

// actionFlags are the actions of `assent service put`.
type actionFlags struct {
	Action        []string `group:"actions" sep:"none" placeholder:"ACTION=URL" help:"Name of an action and the URL that performs it, which may be grpc://HOST:PORT/package.Service/Method; repeatable, as are the other flags that name an action."`
	Undo          []string `group:"actions" sep:"none" placeholder:"ACTION=URL" help:"URL that undoes (compensates) the action. An action with an undo runs before the decision; one without runs after the commit."`
	Descriptors   string   `group:"actions" placeholder:"FILE" help:"Types of the gRPC actions, as written by protoc --include_imports -o FILE, or by buf build -o FILE."`
	UndoRequest   []string `group:"actions" sep:"none" placeholder:"ACTION=JSON" help:"Request of a gRPC action's undo. Each field has a constant, or a reference to the payload or the result."`
	ValidateURL   []string `group:"actions" name:"validate" sep:"none" placeholder:"ACTION=URL" help:"URL that checks the payload of an after-commit action before the decision. Status 422 aborts the transaction; any other response, or none, lets it proceed."`
	Refused       []string `group:"actions" sep:"none" placeholder:"ACTION=STATUS,..." help:"HTTP statuses that mean the action is refused, in addition to 422. For gRPC, status codes in addition to 3."`
	Retry         []string `group:"actions" sep:"none" placeholder:"ACTION=STATUS,..." help:"HTTP statuses that are retried and never count as a refusal, even 422."`
	Done          []string `group:"actions" sep:"none" placeholder:"ACTION=STATUS,..." help:"HTTP statuses that mean success (default: 2xx except 202). For gRPC, status codes in addition to 0."`
	Undone        []string `group:"actions" sep:"none" placeholder:"ACTION=STATUS,..." help:"HTTP statuses that complete the undo, in addition to 2xx, such as 409 for \"already refunded\". For gRPC, status codes in addition to 0."`
	DoneBody      []string `group:"actions" sep:"none" placeholder:"ACTION=JSON" help:"Members of a 2xx body that mean success, as a JSON object; repeat the flag for alternatives. Any other 2xx is then retried, unless it is a refusal."`
	RefusedBody   []string `group:"actions" sep:"none" placeholder:"ACTION=JSON" help:"Members of a 2xx body that mean the action is refused; repeat the flag for alternatives."`
	UndoneBody    []string `group:"actions" sep:"none" placeholder:"ACTION=JSON" help:"Members of a 2xx body that complete the undo; repeat the flag for alternatives. Any other 2xx is then retried."`
	AnyBody       []string `group:"actions" placeholder:"ACTION" help:"Accept a successful status even if the body is an HTML page or a JSON error."`
	Credential    []string `group:"actions" sep:"none" placeholder:"ACTION=NAME" help:"Send the headers of this credential (see assent serve --credential) with calls of the action."`
	ActionTimeout []string `group:"actions" sep:"none" placeholder:"ACTION=D" help:"Timeout for one attempt of the action (default: --prepare-timeout)."`
	Tombstone     []string `group:"actions" placeholder:"ACTION" help:"The action refuses calls that arrive after its undo, so an abort need not wait for its response."`
}

// actions returns the actions that the flags define, by name. The coordinator validates their values.
func (f *actionFlags) actions() (map[string]rest.Action, error) {
	actions := map[string]rest.Action{}
	for _, flag := range []struct {
		name, form string
		texts      []string
		set        func(a *rest.Action, value string) error
	}{
		{"--action", "URL", f.Action, func(a *rest.Action, v string) error { a.Do = v; return nil }},
		{"--undo", "URL", f.Undo, func(a *rest.Action, v string) error { a.Undo = v; return nil }},
		{"--undo-request", "JSON", f.UndoRequest, setUndoRequest},
		{"--validate", "URL", f.ValidateURL, func(a *rest.Action, v string) error { a.Validate = v; return nil }},
		{"--credential", "NAME", f.Credential, func(a *rest.Action, v string) error { a.Credential = v; return nil }},
		{"--refused", "STATUS", f.Refused, func(a *rest.Action, v string) error { return setStatuses(&a.Refused, v) }},
		{"--retry", "STATUS", f.Retry, func(a *rest.Action, v string) error { return setStatuses(&a.Retry, v) }},
		{"--done", "STATUS", f.Done, func(a *rest.Action, v string) error { return setStatuses(&a.Done, v) }},
		{"--undone", "STATUS", f.Undone, func(a *rest.Action, v string) error { return setStatuses(&a.Undone, v) }},
		{"--done-body", "JSON", f.DoneBody, func(a *rest.Action, v string) error { return addBodies(&a.DoneBodies, v) }},
		{"--refused-body", "JSON", f.RefusedBody, func(a *rest.Action, v string) error { return addBodies(&a.RefusedBodies, v) }},
		{"--undone-body", "JSON", f.UndoneBody, func(a *rest.Action, v string) error { return addBodies(&a.UndoneBodies, v) }},
		{"--action-timeout", "DURATION", f.ActionTimeout, setTimeout},
	} {
		seen := map[string]bool{}
		for _, text := range flag.texts {
			name, value, _ := strings.Cut(text, "=")
			name, value = input.Value(name), input.Value(value)
			a, known := actions[name]
			switch {
			case name == "" || value == "":
				return nil, fmt.Errorf("%s %s: expected ACTION=%s", flag.name, text, flag.form)
			case seen[name] && !strings.HasSuffix(flag.name, "-body"): // descriptions of bodies add up
				return nil, fmt.Errorf("%s names %q twice: specify it once for each action", flag.name, name)
			case !known && flag.name != "--action":
				return nil, fmt.Errorf("%s: no --action is named %q", flag.name, name)
			}
			if err := flag.set(&a, value); err != nil {
				return nil, fmt.Errorf("%s %s: %w", flag.name, text, err)
			}
			actions[name], seen[name] = a, true
		}
	}
	for _, flag := range []struct {
		name    string
		actions []string
		set     func(a *rest.Action)
	}{
		{"--tombstone", f.Tombstone, func(a *rest.Action) { a.Tombstone = true }},
		{"--any-body", f.AnyBody, func(a *rest.Action) { a.AnyBody = true }},
	} {
		for _, name := range flag.actions {
			a, known := actions[name]
			if !known {
				return nil, fmt.Errorf("%s: no --action is named %q", flag.name, name)
			}
			flag.set(&a)
			actions[name] = a
		}
	}
	return actions, f.addDescriptors(actions)
}

// setStatuses reads a list of HTTP statuses or gRPC codes. It also accepts the forms in which they are displayed:
// [402,404] in JSON, and [402 404] by `assent service get`.
func setStatuses(statuses *[]uint32, list string) error {
	errForm := errors.New("expected HTTP statuses, such as 402,404, or gRPC codes, such as 9,NOT_FOUND")
	for text := range strings.FieldsFuncSeq(list, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(",;[]", r) }) {
		status, ok := protoschema.ParseCode(input.Value(text))
		if !ok {
			return errForm
		}
		*statuses = append(*statuses, status)
	}
	if len(*statuses) == 0 { // the coordinator would treat an empty list as the default
		return errForm
	}
	return nil
}

// addBodies reads the description of a body, or a list of them as the API shows it.
func addBodies(descriptions *[]jsontext.Value, text string) error {
	if !strings.HasPrefix(text, "[") {
		text = "[" + text + "]"
	}
	var list []jsontext.Value
	if rest.Decode([]byte(text), &list) != nil || len(list) == 0 {
		return errors.New(`expected a JSON object, quoted for the shell, such as '{"code":0}'`)
	}
	*descriptions = append(*descriptions, list...)
	return nil
}

func setTimeout(a *rest.Action, text string) error {
	d, err := input.Duration(text)
	a.Timeout = rest.NonZero(d)
	return err
}

func actionNames(s *rest.Service) []string { return slices.Sorted(maps.Keys(s.Actions)) }

// actionsText prints a table of the service's actions, if it has any.
func actionsText(out io.Writer, s *rest.Service) {
	if len(s.Actions) == 0 {
		return
	}
	fmt.Fprintln(out)
	w := table(out, "ACTION", "DO", "UNDO", "NOTE")
	for _, name := range actionNames(s) {
		a := s.Actions[name]
		var notes []string
		if a.Validate != "" {
			notes = append(notes, "validated at "+a.Validate)
		}
		if a.OrderBy != "" {
			notes = append(notes, "ordered by "+a.OrderBy)
		}
		if a.Run != "" {
			notes = append(notes, "runs at "+a.Run)
		}
		if len(a.UndoRequest) > 0 {
			notes = append(notes, "undo request "+string(a.UndoRequest))
		}
		if a.Tombstone {
			notes = append(notes, "tombstone")
		}
		for _, rule := range []struct {
			label    string
			statuses []uint32
		}{{"refused on", a.Refused}, {"retried on", a.Retry}, {"done on", a.Done}, {"undone on", a.Undone}} {
			if len(rule.statuses) > 0 {
				notes = append(notes, fmt.Sprint(rule.label, " ", rule.statuses))
			}
		}
		for _, rule := range []struct {
			label  string
			bodies []jsontext.Value
		}{{"refused on", a.RefusedBodies}, {"done on", a.DoneBodies}, {"undone on", a.UndoneBodies}} {
			for _, body := range rule.bodies {
				notes = append(notes, rule.label+" "+string(body))
			}
		}
		if a.AnyBody {
			notes = append(notes, "any body")
		}
		if a.Credential != "" {
			notes = append(notes, "credential "+a.Credential)
		}
		if a.Timeout.Set {
			notes = append(notes, fmt.Sprint("timeout ", a.Timeout))
		}
		row(w, name, a.Do, cmp.Or(a.Undo, "none: runs after the commit"), strings.Join(notes, "; "))
	}
	_ = w.Flush() // writes to a buffer, so it cannot fail
}

// backlogRows prints how many of the service's actions are outstanding, and the commands that list them.
func backlogRows(w io.Writer, s *rest.Service) {
	list := "assent txn list --service " + s.Name + " --state "
	if s.Health.Outbox > 0 {
		row(w, "OUTBOX", fmt.Sprintf("%d after-commit actions pending: %soutbox", s.Health.Outbox, list))
	} else if len(s.Actions) > 0 {
		row(w, "OUTBOX", "empty")
	}
	if h := &s.Health; h.FailingMessages > 0 {
		row(w, "FAILING", fmt.Sprintf("%d of them, the oldest since %s: %sfailing",
			h.FailingMessages, h.MessagesFailingSince.Format(time.RFC3339), list))
		optional(w, "MESSAGE ERROR", h.MessageError)
	}
	if s.Health.QueuedMessages > 0 {
		row(w, "QUEUED", fmt.Sprintf("%d behind earlier messages with the same order key", s.Health.QueuedMessages))
	}
	if s.Health.Stuck > 0 {
		row(w, "STUCK", fmt.Sprintf("%d to undo: %sstuck", s.Health.Stuck, list))
	}
}

// actionsSummary summarizes the service's actions and their backlog for `assent service list`.
func actionsSummary(s *rest.Service) string {
	text := strings.Join(actionNames(s), ",")
	if s.Health.Outbox > 0 {
		text += fmt.Sprintf("; %d in the outbox", s.Health.Outbox)
	}
	if s.Health.FailingMessages > 0 {
		text += fmt.Sprintf("; %d FAILING", s.Health.FailingMessages)
	}
	if s.Health.QueuedMessages > 0 {
		text += fmt.Sprintf("; %d queued", s.Health.QueuedMessages)
	}
	if s.Health.Stuck > 0 {
		text += fmt.Sprintf("; %d STUCK", s.Health.Stuck)
	}
	return text
}

// inOutbox reports whether the branch is a message (an after-commit action) that is in the outbox and is
// not held back by a hazard.
func inOutbox(t *rest.Transaction, b *rest.Branch) bool {
	return t.State == wire.TxnCommitted && b.When == afterCommit && (b.State == wire.BranchWaiting || b.State == wire.BranchActing)
}

// unfinishedGroup is a group of unfinished actions that the transaction's own state does not reveal.
type unfinishedGroup struct {
	label, meaning string
	names          []string
}

func unfinishedActions(t *rest.Transaction) []unfinishedGroup {
	var stuck, inDoubt, held, failing, queued, outbox []string
	for _, b := range t.Branches {
		switch name := target(b.Service, b.Action); {
		case b.State == wire.BranchStuck:
			stuck = append(stuck, name)
		case b.State == wire.BranchDoubted:
			inDoubt = append(inDoubt, name)
		case b.State == wire.BranchHeld:
			held = append(held, name)
		case inOutbox(t, &b) && !b.FailingSince.IsZero():
			failing = append(failing, name)
		case inOutbox(t, &b) && b.Queued:
			queued = append(queued, name)
		case inOutbox(t, &b):
			outbox = append(outbox, name)
		}
	}
	return slices.DeleteFunc([]unfinishedGroup{
		{"STUCK", "not undone for over a minute; still being retried", stuck},
		{"DOUBTED", "refused, but an earlier attempt may have taken effect; retried for a minute, then a hazard", inDoubt},
		{"HELD", "held until the hazard is resolved", held},
		{"FAILING", "retried until it succeeds or is dropped", failing},
		{"QUEUED", "waiting for an earlier message with the same order key", queued},
		{"OUTBOX", "still pending", outbox},
	}, func(l unfinishedGroup) bool { return len(l.names) == 0 })
}

// localForgotten is wire.Transaction.LocalForgotten for a response.
func localForgotten(t *rest.Transaction) bool {
	checked := slices.ContainsFunc(t.Branches, func(b rest.Branch) bool { return b.When == "check" })
	return checked && !t.Interactive && t.Abort != nil && t.Abort.Reason == string(reason.Restored)
}

// pendingActionsText prints the commands that an operator can use to end failing or waiting actions.
func pendingActionsText(out io.Writer, t *rest.Transaction) {
	if t.Hazard && localForgotten(t) {
		fmt.Fprintf(out, "\n%s\n", wire.LocalForgottenAdvice)
		return
	}
	for _, b := range t.Branches {
		name, branch := quoteIfNeeded(target(b.Service, b.Action)), quoteIfNeeded(t.ID)+" "+quoteIfNeeded(b.ID)
		retry, settle := "assent txn retry "+branch, "assent txn settle "+branch
		switch {
		case b.State == wire.BranchStuck, b.State == wire.BranchUndoing && b.LastError != "":
			fmt.Fprintf(out, "\n%s is not undone yet. Once the service is fixed: assent service wake %s\n", name, quoteIfNeeded(b.Service))
			fmt.Fprintf(out, "If you have undone it manually: %s undone --reason ... (done, if it stays in effect)\n", settle)
		case b.Action != "" && b.When != "check" && b.Hazard == "unknown" && b.Resolution == "":
			fmt.Fprintf(out, "\n%s may have taken effect. Look up the Idempotency-Key %s/%s/do at the provider, and undo it there if it has.\n",
				name, quoteIfNeeded(t.ID), quoteIfNeeded(b.ID))
		case inOutbox(t, &b) && b.LastError != "":
			fmt.Fprintf(out, "\n%s is not done yet. To retry it now: %s\n", name, retry)
			fmt.Fprintf(out, "To drop it: %s undone --reason ...\n", settle)
			fmt.Fprintf(out, "If you have done it manually: %s done --reason ...\n", settle)
			if b.Order != "" {
				fmt.Fprintf(out, "Later messages with the %s wait until it succeeds or is settled.\n", orderKeysText(&b))
			}
		case inOutbox(t, &b) && b.Queued:
			fmt.Fprintf(out, "\n%s is sent after the earlier messages with the %s.\n", name, orderKeysText(&b))
			if b.QueuedBehind != "" {
				fmt.Fprintf(out, "To see the one that blocks it: assent txn get %s\n", shellWord(b.QueuedBehind))
			} else {
				fmt.Fprintf(out, "To find them: assent txn list --service %s --state outbox --oldest-first\n", quoteIfNeeded(b.Service))
			}
			fmt.Fprintf(out, "To cancel it: %s undone --reason ...\n", settle)
		case inOutbox(t, &b) && !b.RetryAt.IsZero():
			fmt.Fprintf(out, "\n%s is not due yet. To cancel it: %s undone --reason ...\n", name, settle)
		}
	}
}

// resolveCommand returns the command line that resolves the transaction's hazard or settlement.
func resolveCommand(t *rest.Transaction) string {
	command := "assent txn resolve " + t.ID + " --note ..."
	if slices.ContainsFunc(t.Branches, func(b rest.Branch) bool { return b.State == wire.BranchHeld }) {
		command += " --after-commit run (or drop)"
	}
	return command
}

// orderKeysText names the order keys of a message that has any.
func orderKeysText(b *rest.Branch) string {
	if len(b.OrderKeys) > 1 { // they are derived, and so need no quotes
		return "order keys " + strings.Join(b.OrderKeys, ", ")
	}
	return "order key " + quoteIfNeeded(b.Order)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/node/server/rest"
)

// statusCmd is `assent status`.
type statusCmd struct{ clientFlags }

// The exit codes specific to `assent status` follow the convention of monitoring plugins.
const (
	exitWarning  = 1
	exitCritical = 2
)

// Help is shown by --help.
func (*statusCmd) Help() string {
	return `Each finding names a cause, what it blocks, and what to do; the most severe comes first.

Exit codes: 0 all is well, or there are only notices; 1 a warning; 2 something is critical
(or invalid usage); 3 the coordinator cannot be reached; 4 it rejected the request.`
}

// Run shows the findings.
func (c *statusCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodGet, "/v1/findings", nil)
	if err != nil {
		return err
	}
	list, err := read[rest.FindingList](response)
	if err != nil {
		return err
	}
	code, known := map[string]int{"ok": exitOK, "warning": exitWarning, "critical": exitCritical}[list.Status]
	if !known {
		return &exitError{exitUnknown, errors.New("the response has no known status: is the server an Assent coordinator?")}
	}
	if err := show(&c.clientFlags, std.out, response, findingsText); err != nil || code == exitOK {
		return err
	}
	return &exitError{code, errors.New("the status is " + list.Status)}
}

func findingsText(out io.Writer, list *rest.FindingList) {
	summary := fmt.Sprintf("%d findings", len(list.Findings))
	agentDown := func(f rest.Finding) bool { return f.Kind == string(findings.AgentDown) }
	switch {
	case list.Status == "ok" && !slices.ContainsFunc(list.Findings, agentDown): // with that notice, an order or a failover can fail
		summary = "all is well"
	case len(list.Findings) == 1:
		summary = "1 finding"
	}
	fmt.Fprintf(out, "%s: %s (%s)\n", strings.ToUpper(list.Status), summary,
		strings.TrimSpace(quoteIfNeeded(list.Node)+" at "+list.At.Format(time.RFC3339)))
	if list.KeysKeptFor.Set {
		fmt.Fprintf(out, "Idempotency keys are kept for %s.\n", findings.Span(list.KeysKeptFor.Duration))
	}
	line := func(label, text string) {
		if text != "" {
			fmt.Fprintf(out, "  %-13s %s\n", label, text)
		}
	}
	command := func(text string) {
		if text != "" {
			line("", "  $ "+text)
		}
	}
	for _, f := range list.Findings {
		fmt.Fprintf(out, "\n%s: %s\n", quoteIfNeeded(f.Severity), quoteIfNeeded(f.Cause))
		line("Last error", quoteIfNeeded(f.Said))
		label := "Affected"
		for _, a := range f.Affected {
			line(label, quoteIfNeeded(a.Text))
			command(listCommand(a.List))
			label = ""
		}
		line("Not affected", quoteIfNeeded(f.NotAffected))
		if f.NextTry.IsZero() {
			line("Outlook", quoteIfNeeded(f.Outlook))
		} else {
			line("Next try", "In "+findings.Span(f.NextTry.Sub(list.At.Time))+". "+quoteIfNeeded(f.Outlook))
		}
		label = "What to do"
		for _, w := range f.Ways {
			line(label, quoteIfNeeded(findings.Way{Case: w.Case}.Condition()+": "+w.Advice))
			command(quoteIfNeeded(w.Command))
			label = ""
		}
		line("Guide", quoteIfNeeded(f.Runbook))
	}
}

// listCommand returns the command line equivalent to a REST list request, or "" if there is none.
func listCommand(request string) string {
	path, query, _ := strings.Cut(request, "?")
	command := map[string]string{"/v1/transactions": "assent txn list", "/v1/locks": "assent locks --waited"}[path]
	q, err := url.ParseQuery(query)
	if command == "" || err != nil {
		return ""
	}
	for _, name := range []string{"service", "state", "key"} {
		if q.Has(name) {
			command += " --" + name + "=" + shellWord(q.Get(name))
		}
	}
	return command
}

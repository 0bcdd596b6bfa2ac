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
		fmt.Fprintf(out, "Idempotency keys are kept for %s.\n", findings.FormatDuration(list.KeysKeptFor.Duration))
	}
	p := findingPrinter{out, list.At.Time}
	for _, g := range findings.Arrange(arrangeable(list.Findings)) {
		fmt.Fprintln(out)
		members := make([]*rest.Finding, len(g.Members))
		for i, m := range g.Members {
			members[i] = &list.Findings[m]
		}
		if g.Shared() {
			p.group(&g, members)
		} else {
			p.finding(members[0])
		}
	}
}

// arrangeable returns the parts of the findings that findings.Arrange reads.
func arrangeable(list []rest.Finding) []findings.Finding {
	all := make([]findings.Finding, len(list))
	for i, f := range list {
		all[i] = findings.Finding{
			Kind: findings.Kind(f.Kind), Severity: findings.Severity(f.Severity), Subject: f.Subject, NotAffected: f.NotAffected, Outlook: f.Outlook,
		}
		for _, r := range f.Remedies {
			all[i].Remedies = append(all[i].Remedies, findings.Remedy{Case: r.Case, Advice: r.Advice, Command: r.Command})
		}
	}
	return all
}

// findingPrinter prints findings as text.
type findingPrinter struct {
	out io.Writer
	now time.Time // by the node's clock
}

func (p findingPrinter) finding(f *rest.Finding) {
	p.facts(f, nil)
	p.line("Not affected", quoteIfNeeded(f.NotAffected))
	p.outlook(f.Outlook, f)
	p.remedies(f.Remedies)
	p.line("Guide", quoteIfNeeded(f.Runbook))
}

// group prints what is particular to each member, and then the advice that all members share.
func (p findingPrinter) group(g *findings.Group, members []*rest.Finding) {
	lists := sharedLists(members, g.Placeholder)
	for _, f := range members {
		p.facts(f, func(command string) bool {
			return slices.Contains(lists, generalList(command, f.Subject, g.Placeholder))
		})
		if g.NotAffected == "" {
			p.line("Not affected", quoteIfNeeded(f.NotAffected))
		}
		if g.Outlook == "" {
			p.outlook(f.Outlook, f)
		}
		var own []rest.Remedy
		for i, r := range f.Remedies {
			if !g.SharesRemedy(i) {
				own = append(own, r)
			}
		}
		p.remedies(own)
	}

	fmt.Fprintf(p.out, "\nFor each of the %d findings above, where %s is the name in its first line:\n", len(members), g.Placeholder)
	if len(lists) > 0 {
		p.line("Affected", "To list the transactions or locks:")
	}
	for _, command := range lists {
		p.command(command)
	}
	p.line("Not affected", quoteIfNeeded(g.NotAffected))
	if g.Outlook != "" {
		p.outlook(g.Outlook, members...)
	}
	var shared []rest.Remedy
	for _, r := range g.Remedies {
		shared = append(shared, rest.Remedy{Case: r.Case, Advice: r.Advice, Command: r.Command})
	}
	p.remedies(shared)
	p.line("Guide", quoteIfNeeded(members[0].Runbook)) // the same for all findings of a kind
}

// facts prints a finding's cause and consequences. It omits the list commands that isShared selects, if that is not nil.
func (p findingPrinter) facts(f *rest.Finding, isShared func(command string) bool) {
	fmt.Fprintf(p.out, "%s: %s\n", quoteIfNeeded(f.Severity), quoteIfNeeded(f.Cause))
	p.line("Last error", quoteIfNeeded(f.LastError))
	label := "Affected"
	for _, a := range f.Affected {
		p.line(label, quoteIfNeeded(a.Text))
		if command := listCommand(a.List); isShared == nil || !isShared(command) {
			p.command(command)
		}
		label = ""
	}
}

// outlook prints an outlook, after the time or the range of times at which the findings' calls are retried.
func (p findingPrinter) outlook(text string, of ...*rest.Finding) {
	var waits []time.Duration
	for _, f := range of {
		if !f.NextTry.IsZero() {
			waits = append(waits, f.NextTry.Sub(p.now))
		}
	}
	if len(waits) == 0 {
		p.line("Outlook", quoteIfNeeded(text))
		return
	}
	spans := slices.Compact([]string{findings.FormatDuration(slices.Min(waits)), findings.FormatDuration(slices.Max(waits))})
	p.line("Next try", "In "+strings.Join(spans, " to ")+". "+quoteIfNeeded(text))
}

func (p findingPrinter) remedies(remedies []rest.Remedy) {
	label := "What to do"
	for _, r := range remedies {
		p.line(label, quoteIfNeeded(findings.Remedy{Case: r.Case}.Condition()+": "+r.Advice))
		p.command(quoteIfNeeded(r.Command))
		label = ""
	}
}

func (p findingPrinter) line(label, text string) {
	if text != "" {
		fmt.Fprintf(p.out, "  %-13s %s\n", label, text)
	}
}

func (p findingPrinter) command(text string) {
	if text != "" {
		p.line("", "  $ "+text)
	}
}

// sharedLists returns the list commands that all members have, with the placeholder for each member's service.
func sharedLists(members []*rest.Finding, placeholder string) (shared []string) {
	lists := func(f *rest.Finding) (commands []string) {
		for _, a := range f.Affected {
			if command := generalList(listCommand(a.List), f.Subject, placeholder); command != "" && !slices.Contains(commands, command) {
				commands = append(commands, command)
			}
		}
		return commands
	}
	shared = lists(members[0])
	for _, f := range members[1:] {
		own := lists(f)
		shared = slices.DeleteFunc(shared, func(command string) bool { return !slices.Contains(own, command) })
	}
	return shared
}

// generalList returns a list command with the placeholder in place of the service, if the command selects that service.
func generalList(command, service, placeholder string) string {
	return strings.TrimSuffix(strings.Replace(command+" ", " --service="+shellWord(service)+" ", " --service="+placeholder+" ", 1), " ")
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

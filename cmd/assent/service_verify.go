package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/search"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const verifyPollInterval = 250 * time.Millisecond

type serviceVerifyCmd struct {
	clientFlags
	Name string `arg:"" help:"Name of the service."`
	List bool   `help:"Only list what earlier comparisons have found. This needs only the role read."`
}

// Help is shown by --help.
func (*serviceVerifyCmd) Help() string {
	return `Compares the service's committed branches with the records in its database, and lists the
transactions that are missing there. Run it after a failover or a restore of that database.
Transactions continue meanwhile. The exit code is 1 if commits are lost.`
}

// Run verifies the service.
func (c *serviceVerifyCmd) Run(ctx context.Context, std *streams) error {
	client := c.client()
	request := func(method, path string) (*rest.LostCommits, error) {
		response, err := client.do(ctx, method, servicePath(c.Name)+path, nil)
		if err != nil {
			return nil, err
		}
		return read[rest.LostCommits](response)
	}
	all, err := c.firstPage(ctx, request)
	if err != nil {
		return err
	}
	for all.NextPageToken != "" {
		page, err := request(http.MethodGet, "/lost-commits?page_token="+url.QueryEscape(all.NextPageToken))
		if err != nil {
			return err
		}
		all.Transactions = append(all.Transactions, page.Transactions...)
		all.NextPageToken = page.NextPageToken
	}
	response, err := rest.Encode(all)
	if err != nil {
		return err
	}
	if err := show(&c.clientFlags, std.out, response, lostCommitsText); err != nil || all.Count == 0 {
		return err
	}
	return &exitError{exitFailed, errors.New("there are lost commits")}
}

func (c *serviceVerifyCmd) firstPage(
	ctx context.Context, request func(method, path string) (*rest.LostCommits, error),
) (*rest.LostCommits, error) {
	if c.List {
		return request(http.MethodGet, "/lost-commits")
	}
	page, err := request(http.MethodPost, ":verify")
	for err == nil && page.Running {
		select {
		case <-time.After(verifyPollInterval):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		page, err = request(http.MethodGet, "/lost-commits")
	}
	switch {
	case err != nil:
		return nil, err
	case page.Error != "":
		return nil, &exitError{exitUnknown, fmt.Errorf("the comparison failed: %s (--list shows what earlier ones have found)", page.Error)}
	case page.ComparedAt.IsZero():
		return nil, &exitError{exitUnknown, errors.New("the leader changed during the comparison: run the command again")}
	}
	return page, nil
}

func lostCommitsText(out io.Writer, l *rest.LostCommits) {
	if l.Count > 0 {
		w := table(out, "TRANSACTION", "COMMITTED", "LABELS", "KEYS", "OTHER BRANCHES", "NOTE")
		for i := range l.Transactions {
			lostCommitRow(w, l.Service, &l.Transactions[i])
		}
		_ = w.Flush()
		fmt.Fprintln(out)
	}
	fmt.Fprintf(out, "%s: %d lost", quoteIfNeeded(l.Service), l.Count)
	if !l.ComparedAt.IsZero() && l.Error == "" {
		fmt.Fprintf(out, ", %d compared", l.Compared)
	}
	fmt.Fprintln(out)
	for _, sentence := range l.Unverified {
		fmt.Fprintln(out, sentence)
	}
	if l.Prepared > 0 {
		fmt.Fprintf(out, "Prepared again, and not lost: %d. See assent status, and commit at the service any that stay prepared.\n", l.Prepared)
	}
	if l.More {
		fmt.Fprintln(out, "The list is full. Resolve it, and then verify again for the rest.")
	}
	if l.Count > 0 {
		fmt.Fprintf(out, "After you repair the data: assent service resolve %s --count %d --reason TEXT\n", shellWord(l.Service), l.Count)
	}
}

func lostCommitRow(w io.Writer, service string, t *rest.Transaction) {
	var keys, others []string
	for _, k := range t.Keys {
		keys = append(keys, quoteIfNeeded(strings.TrimSuffix(k.Service+"/"+k.Key, "/"+wire.WholeService)))
	}
	if t.KeysOmitted {
		keys = append(keys, "…")
	}
	for i := range t.Branches {
		if b := &t.Branches[i]; b.Service != service || b.Action != "" {
			others = append(others, strings.TrimSuffix(b.Service+"/"+b.Action, "/")+":"+b.State)
		}
	}
	committed, note := t.DecidedAt.UTC().Format(time.RFC3339), ""
	switch {
	case t.DecidedAt.IsZero() && t.Restored:
		committed, note = "-", "not in the backup"
	case t.DecidedAt.IsZero():
		committed, note = "-", "no longer in the history"
	case t.Hazard:
		note = "also a hazard"
	}
	if strings.HasPrefix(t.State, "abort") {
		note = "committed only here"
	}
	cell := func(items []string) string { return cmp.Or(strings.Join(items, " "), "-") }
	row(w, t.ID, committed, cell(search.FormatLabels(t.Labels)), cell(keys), cell(others), note)
}

type serviceResolveCmd struct {
	clientFlags
	Name   string `arg:"" help:"Name of the service."`
	Count  uint32 `required:"" placeholder:"N" help:"Number of lost commits that you have dealt with. The request is rejected if the list has another length."`
	Reason string `required:"" placeholder:"TEXT" help:"Reason to record in the audit trail."`
}

// Run resolves the lost commits.
func (c *serviceResolveCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodPost, servicePath(c.Name)+":resolve",
		rest.ResolveLostCommitsBody{Count: c.Count, Reason: c.Reason})
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, func(out io.Writer, l *rest.LostCommits) {
		fmt.Fprintf(out, "%s has %d unresolved lost commits\n", quoteIfNeeded(l.Service), l.Count)
	})
}

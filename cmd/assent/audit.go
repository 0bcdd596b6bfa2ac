package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os/user"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// reasonFlag is embedded in every audited command that does not have its own note or reason flag.
type reasonFlag struct {
	Reason auditReason `placeholder:"TEXT" help:"Reason to record in the audit trail."`
}

type auditReason string

// Validate is called by kong.
func (r auditReason) Validate() error {
	if len(r) > wire.MaxReasonBytes || !utf8.ValidString(string(r)) {
		return fmt.Errorf("must be at most %d bytes of UTF-8", wire.MaxReasonBytes)
	}
	return nil
}

// withReason attaches a reason for the audit trail to the client's requests.
func (c *client) withReason(r auditReason) *client {
	c.reason = string(r)
	return c
}

// localUser identifies the OS user for the audit trail, in commands that run without authentication.
// It returns "" if the user is unknown.
func localUser() string {
	u, err := user.Current()
	if err != nil {
		return ""
	}
	return fmt.Sprintf("local user %.60s", u.Username)
}

// auditCmd is `assent audit`.
type auditCmd struct {
	clientFlags
	PageSize  int    `default:"100" help:"Entries per page, at most 1000."`
	PageToken string `placeholder:"TOKEN" help:"Continue from the previous page."`
}

// Help is shown by --help.
func (*auditCmd) Help() string {
	return `Lists who settled, resolved or rolled back a transaction, changed a service or the cluster, or
restored the cluster, and why, newest first. Requests that changed nothing are not listed.
The actions delete, drain and remove are listed when they begin, and may not have finished.
A bulk action is one entry; --output json lists more of its transactions.

  assent cluster drain n2 --reason "new kernel"
  assent audit`
}

// Run lists one page.
func (c *auditCmd) Run(ctx context.Context, std *streams) error {
	q := url.Values{"page_size": {strconv.Itoa(c.PageSize)}}
	if c.PageToken != "" {
		q.Set("page_token", c.PageToken)
	}
	response, err := c.client().do(ctx, http.MethodGet, "/v1/audit?"+q.Encode(), nil)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, auditText)
}

func auditText(out io.Writer, list *rest.AuditList) {
	if len(list.Entries) == 0 {
		fmt.Fprintln(out, "the audit trail is empty")
		return
	}
	w := table(out, "AT", "BY", "ACTION", "SUBJECT", "DETAIL", "REASON")
	for _, e := range list.Entries {
		auditRows(w, &e)
	}
	_ = w.Flush() // writes to a buffer, so it cannot fail
	if list.NextPageToken != "" {
		fmt.Fprintf(out, "\nmore: --page-token %s\n", shellWord(list.NextPageToken))
	}
}

// shownChanges is the number of a bulk action's changes that the table lists.
const shownChanges = 20

// auditRows prints an entry. The latest changes of a bulk action follow in rows of their own.
func auditRows(w io.Writer, e *rest.AuditEntry) {
	if e.Count == 0 {
		row(w, e.At.Format(time.RFC3339), e.By, e.Action, e.Subject, e.Detail, e.Reason)
		return
	}
	row(w, e.At.Format(time.RFC3339), e.By, e.Action, fmt.Sprintf("%d changes:", e.Count), "", e.Reason)
	shown := e.Changes[:min(len(e.Changes), shownChanges)]
	for _, c := range shown {
		fmt.Fprintf(w, "\t\t\t%s\t%s\t\n", quoteIfNeeded(c.Subject), quoteIfNeeded(c.Detail))
	}
	if more := int(e.Count) - len(shown); more > 0 {
		fmt.Fprintf(w, "\t\t\tand %d more\t\t\n", more)
	}
}

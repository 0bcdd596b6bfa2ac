package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

// locksCmd is `assent locks`.
type locksCmd struct {
	clientFlags
	Service   string `placeholder:"NAME" help:"Only locks of this service."`
	Key       string `placeholder:"KEY" help:"Only this key of the service, the keys below it, and locks above it; / is the whole service."`
	Waited    bool   `help:"Only locks that have waiters."`
	PageSize  int    `default:"100" help:"Keys per page, at most 1000."`
	PageToken string `placeholder:"TOKEN" help:"Continue from the previous page."`
}

// Help is shown by --help.
func (*locksCmd) Help() string {
	return `Lists the holders and waiters of each key, in the order in which they are served. Modes: S
is shared, X is exclusive, U is update (read now, write later), and C is commute (held by
many reservations at once); IS, IX, SIX and UIX are intention locks on the segments
above a key.

  assent locks --waited
  assent locks --service bank-a --key accounts/1`
}

// Run lists one page.
func (c *locksCmd) Run(ctx context.Context, std *streams) error {
	q := url.Values{"page_size": {strconv.Itoa(c.PageSize)}}
	for name, value := range map[string]string{"service": c.Service, "key": c.Key, "page_token": c.PageToken} {
		if value != "" {
			q.Set(name, value)
		}
	}
	if c.Waited {
		q.Set("waited", "true")
	}
	response, err := c.client().do(ctx, http.MethodGet, "/v1/locks?"+q.Encode(), nil)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, locksText)
}

func locksText(out io.Writer, list *rest.LockList) {
	if len(list.Locks) == 0 {
		fmt.Fprintln(out, "no matching locks")
		return
	}
	w := table(out, "SERVICE", "KEY", "", "MODE", "TRANSACTION", "AGE SINCE", "HERE SINCE")
	at := func(t rest.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.Format(time.RFC3339)
	}
	for i := range list.Locks {
		l := &list.Locks[i]
		key := quoteIfNeeded(l.Key)
		if key == "" {
			key = "(whole service)"
		}
		for _, h := range l.Holders {
			row(w, l.Service, key, "holds", h.Mode, h.Transaction, at(h.Age), at(h.Since))
		}
		for _, h := range l.Waiters {
			row(w, l.Service, key, "waits", h.Mode, h.Transaction, at(h.Age), at(h.Since))
		}
	}
	_ = w.Flush() // writes to a buffer, so it cannot fail
	if list.NextPageToken != "" {
		fmt.Fprintf(out, "\nmore: --page-token %s\n", shellWord(list.NextPageToken))
	}
}

// deadlocksCmd is `assent deadlocks`.
type deadlocksCmd struct {
	clientFlags
}

// Help is shown by --help.
func (*deadlocksCmd) Help() string {
	return `Lists recent deadlocks, newest first: the victim, and which transaction waited for which, on
which key. The victim is the youngest transaction. An interactive one aborts (DEADLOCK); a
one-shot one releases its locks and queues again, without its client noticing.`
}

// Run lists the latest deadlocks.
func (c *deadlocksCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodGet, "/v1/deadlocks", nil)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, deadlocksText)
}

func deadlocksText(out io.Writer, list *rest.DeadlockList) {
	if len(list.Deadlocks) == 0 {
		fmt.Fprintln(out, "no deadlocks since this coordinator took over")
		return
	}
	for i := range list.Deadlocks {
		d := &list.Deadlocks[i]
		how := "aborted"
		if d.Restarted {
			how = "queued again"
		}
		fmt.Fprintf(out, "%s  %s %s\n", d.At.Format(time.RFC3339), d.Victim, how)
		for _, e := range d.Cycle {
			key := strings.TrimSuffix(e.Service+"/"+e.Key, "/")
			fmt.Fprintf(out, "  %s waits for %s (%s) behind %s\n", e.Transaction, quoteIfNeeded(key), e.Mode, e.WaitsFor)
		}
	}
}

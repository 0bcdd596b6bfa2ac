package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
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
above a key. With several shards, a key has rows for each shard that locks it.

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
	api := c.client()
	response, err := api.do(ctx, http.MethodGet, "/v1/locks?"+q.Encode(), nil)
	if err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, func(out io.Writer, list *rest.LockList) {
		locksText(out, list, len(list.Locks) > 0 && hasSeveralShards(ctx, api, list))
	})
}

// hasSeveralShards asks the cluster only if the list does not show the answer. If that request fails, the locks are
// still worth printing, and they are all in shard 0.
func hasSeveralShards(ctx context.Context, api *client, list *rest.LockList) bool {
	if slices.ContainsFunc(list.Locks, func(l rest.LockInfo) bool { return l.Shard > 0 }) {
		return true
	}
	response, err := api.do(ctx, http.MethodGet, clusterPath, nil)
	if err != nil {
		return false
	}
	cluster, err := read[rest.Cluster](response)
	return err == nil && cluster.Shards > 1
}

func locksText(out io.Writer, list *rest.LockList, withShard bool) {
	if len(list.Locks) == 0 {
		fmt.Fprintln(out, "no matching locks")
		return
	}
	headings := []string{"SERVICE", "KEY", "", "MODE", "TRANSACTION", "AGE SINCE", "HERE SINCE"}
	if withShard {
		headings = append(headings, "SHARD")
	}
	w := table(out, headings...)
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
		rows := func(verb string, owners []rest.LockOwner) {
			for _, o := range owners {
				cells := []string{l.Service, key, verb, o.Mode, o.Transaction, at(o.Age), at(o.Since), fmt.Sprint(l.Shard)}
				row(w, cells[:len(headings)]...)
			}
		}
		rows("holds", l.Holders)
		rows("waits", l.Waiters)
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

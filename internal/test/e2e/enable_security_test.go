//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// TestEnablingSecurityUnderLoadFailsNoTransfer takes a cluster from no protection to all of it, in the steps of
// docs/guides/security.md and under load. Every transfer commits.
func TestEnablingSecurityUnderLoadFailsNoTransfer(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c := clusterOf(t, serveproc.NewPlainCluster, 3)
	c.start(ctx)
	books, plain := c.coveredBooks(ctx), c.URLs()
	work := func() *load {
		l, working := c.newLoad(ctx)
		c.oneShots(working, l, 3)
		c.stepByStep(working, l, 2, deferred)
		c.goesOn(ctx)
		return l
	}
	answers := func(urls []string, token string, want int) {
		t.Helper()
		for _, url := range urls {
			if status, answer := (testkit.Request{Method: "GET", URL: url + "/v1/services", Transport: c.transport(token)}).Send(ctx, t); status != want {
				t.Errorf("%s: status %d, want %d: %s", url, status, want, answer)
			}
		}
	}
	l := work()
	c.shows(ctx, "loopback")

	c.protect(ctx, "submit:bank-*")
	c.restartInTurn(ctx, "ASSENT_ACCEPT_PLAIN=true")
	c.shows(ctx, "upgrading")
	answers(plain, "", http.StatusOK)
	answers(c.URLs(), "wrong", http.StatusUnauthorized)

	for name, book := range books {
		c.protectService(ctx, name, book)
		book.env = append(book.env, c.endpoints())
		book.kill()
		book.start(t, c.binary)
		c.goesOn(ctx)
	}
	l.stop()
	c.connect()
	l = work()

	c.restartInTurn(ctx)
	c.shows(ctx, "full")
	answers(plain, "", http.StatusBadRequest)
	answers(c.URLs(), "", http.StatusUnauthorized)
	l.stop()
	c.allCommitted(ctx)
}

// restartInTurn performs a rolling restart. Commits must continue while each node is down and
// after it returns.
func (c *cluster) restartInTurn(ctx context.Context, env ...string) {
	c.t.Helper()
	start := time.Now()
	for _, n := range c.Nodes {
		if code := n.Terminate(); code != 0 {
			c.t.Errorf("%s ended with exit code %d", n.Name, code)
		}
		c.goesOn(ctx)
		if err := n.Start(ctx, append(env, hashChecks)...); err != nil {
			c.t.Fatal(err)
		}
		c.goesOn(ctx)
	}
	c.t.Logf("restarts took %v, with at most %v between commits; %s",
		time.Since(start).Round(time.Millisecond), c.bank.gap(start, time.Now()).Round(time.Millisecond), c.caller.seen())
}

// shows waits until every node reports the given protection for all nodes.
func (c *cluster) shows(ctx context.Context, protection string) {
	c.t.Helper()
	for _, n := range c.Nodes {
		testkit.EventuallyContext(ctx, c.t, func() error {
			view, err := n.Get(ctx, "/v1/cluster")
			if err == nil && strings.Count(string(view), `"protection":"`+protection+`"`) != len(c.Nodes) {
				err = fmt.Errorf("%s does not show all nodes as %s: %s", n.Name, protection, view)
			}
			return err
		})
	}
}

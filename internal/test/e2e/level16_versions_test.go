//go:build deep

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/demo/shop"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestReservingFirstWarnsOnceAboutAnOlderCluster(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return r.commit == "292c6129" }, func(t *testing.T, r *release) {
		c := openChangedRows(t, shop.Config{Binary: must(t, r.assent), Nodes: 1, Customers: 2}, shop.NATS)
		c.start(24, 6, (*changedRows).reserveFirst)()
		commits, events := c.delivered()
		for customer := range commits {
			if !slices.Equal(slices.Sorted(slices.Values(commits[customer])), slices.Sorted(slices.Values(events[customer]))) {
				t.Errorf("customer %d has the commits %s, but the events %s", customer, commits[customer], events[customer])
			}
		}
		if n := strings.Count(c.log.String(), "too old to order"); n != 1 {
			t.Errorf("%d warnings, want 1:\n%s", n, &c.log)
		}
	})
}

func TestGRPCActionsAreAcceptedOnlyAfterUpgrade(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return r.level == txn.LevelGRPC-1 }, func(t *testing.T, r *release) {
		versions := [2]string{must(t, r.assent), build(t)}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		c, registration := newMixedCluster(ctx, t, versions, "--shards", "1"), grpcRegistration(porttest.Address(t))
		register := func(node int) (int, string) {
			return definiteResponse(ctx, t, http.MethodPut, c.Nodes[node].URL+"/v1/services/pay", registration)
		}
		leader := c.leader(ctx)
		for _, upgraded := range []int{(leader + 1) % 3, leader} { // a follower first, so that it forwards to an old leader
			c.restart(ctx, upgraded, 1)
			for node := range c.Nodes {
				if _, body := register(node); !strings.Contains(body, [2]string{"UNKNOWN_FIELD", "UPGRADE_PENDING"}[c.runs[node]]) {
					t.Errorf("with versions %v, node %d responded with %s", c.runs, node, body)
				}
			}
		}
		c.restart(ctx, (leader+2)%3, 1)
		testkit.EventuallyContext(ctx, t, func() error {
			if code, body := register(leader); code != http.StatusOK || !strings.Contains(body, grpctest.UndoRequest) {
				return fmt.Errorf("after the upgrade: status %d: %s", code, body)
			}
			return nil
		})
	})
}

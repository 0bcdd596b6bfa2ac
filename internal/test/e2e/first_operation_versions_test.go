//go:build deep

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestFirstOperationAndOmittedPartitionsAreAcceptedOnlyAfterUpgrade(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return r.level == txn.LevelFirstOperation-1 }, func(t *testing.T, r *release) {
		versions := [2]string{must(t, r.assent), build(t)}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		c, url := newMixedCluster(ctx, t, versions, "--shards", "3"), "http://"+porttest.Address(t)
		register := func(node int, fields string) (int, string) {
			body := strings.ReplaceAll(`{"actions":{"send":{"do":"URL/send"}},`+fields+`}`, "URL", url)
			return definiteResponse(ctx, t, http.MethodPut, c.Nodes[node].URL+"/v1/services/mail", body)
		}
		const old = `"instance":"old","lock_partitions":3`
		changes := []string{
			`"instance":"old"`,
			`"instance":"new","lock_partitions":3,"capabilities":["one_phase","tombstone"],
				"http":{"prepare":"URL/prepare","commit":"URL/commit","rollback":"URL/rollback"}`,
		}
		checkMixed := func() {
			for node := range c.Nodes {
				if code, body := register(node, old); code != http.StatusOK {
					t.Fatalf("with versions %v, node %d responded with %s", c.runs, node, body)
				}
				for _, change := range changes {
					if _, body := register(node, change); !strings.Contains(body, "INVALID_SERVICE") {
						t.Errorf("with versions %v, node %d responded to %s with %s", c.runs, node, change, body)
					}
				}
			}
		}
		leader := c.leader(ctx)
		for _, upgraded := range []int{(leader + 1) % 3, leader} { // a follower first, so that it forwards to an old leader
			c.restart(ctx, upgraded, 1)
			checkMixed()
		}
		c.restart(ctx, (leader+2)%3, 1)
		for _, change := range changes {
			testkit.EventuallyContext(ctx, t, func() error {
				if code, body := register(leader, change); code != http.StatusOK || !strings.Contains(body, `"lock_partitions":3`) {
					return fmt.Errorf("after the upgrade: status %d: %s", code, body)
				}
				return nil
			})
		}
	})
}

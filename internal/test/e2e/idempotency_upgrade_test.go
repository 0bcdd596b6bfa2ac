//go:build deep

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// No node of a mixed cluster may drop a key, whichever version receives the request or leads.
func TestIdempotencyKeysAreAcceptedOnlyAfterUpgrade(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(r *release) bool { return r.commit == "d9ccf9b" }, func(t *testing.T, r *release) {
		versions := [2]string{must(t, r.assent), build(t)}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		c := newMixedCluster(ctx, t, versions, "--shards", "1")
		begin := func(node int) (int, string) {
			return definiteResponse(ctx, t, http.MethodPost, c.Nodes[node].URL+"/v1/transactions:begin", `{"idempotency_key":"order/4711"}`)
		}
		for upgraded := range 2 {
			c.restart(ctx, upgraded, 1)
			for node := range c.Nodes {
				want := "UNKNOWN_FIELD"
				if node <= upgraded {
					want = "UPGRADE_PENDING"
				}
				if _, body := begin(node); !strings.Contains(body, want) {
					t.Errorf("with versions %v, node %d responded with %s, want %s", c.runs, node, body, want)
				}
			}
		}
		c.restart(ctx, 2, 1)
		testkit.EventuallyContext(ctx, t, func() error {
			if status, body := begin(0); status != http.StatusOK || !strings.Contains(body, `"idempotency_key":"order/4711"`) {
				return fmt.Errorf("after the upgrade: status %d: %s", status, body)
			}
			return nil
		})
	})
}

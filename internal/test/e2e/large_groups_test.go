//go:build deep

package e2e

import (
	"context"
	"fmt"
	"hash/crc32"
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	crowdClients = 256
	crowdItems   = 20
	minMeanGroup = 8 // calls
)

// crowdOrder derives an order from its id. One in fifty names a payee that does not exist, so its stock must return.
func crowdOrder(id string) (item, amount int, payee string) {
	n := int(crc32.ChecksumIEEE([]byte(id)))
	payee = "merchant"
	if n>>16%50 == 0 {
		payee = "missing"
	}
	return n % crowdItems, 1 + n>>8%5, payee
}

// TestLargeGroupsAddUpDespiteCrashes has so many clients that each merged statement adds up the amounts of many calls.
func TestLargeGroupsAddUpDespiteCrashes(t *testing.T) {
	eachHeldShop(t, func(ctx context.Context, s *heldShop) {
		t := s.t
		agents := []*child{s.start("stock"), s.start("stock")}
		payments := s.start("payments")
		registered(ctx, t, s.node, []string{"stock", "payments"})
		load := &ledger.Load{Coordinator: s.node.URL, Clients: crowdClients, Operations: func(id string) []any {
			type object = map[string]any
			item, amount, payee := crowdOrder(id)
			return []any{
				object{"service": "stock", "payload": object{"op": "buy", "id": item, "amount": amount}},
				object{"service": "payments", "payload": object{"op": "pay", "id": payee}},
			}
		}}
		s.crashUnder(ctx, load, agents, func() {})

		var sold [crowdItems]int
		orders := 0
		for id, outcome := range load.Told() {
			if item, amount, _ := crowdOrder(id); strings.HasPrefix(outcome, "commit") {
				sold[item] += amount
				orders++
			}
		}
		for item, want := range sold {
			if taken := heldStock - s.number(fmt.Sprint("SELECT stock FROM item WHERE id = ", item)); taken != want {
				t.Errorf("%d of item %d are taken, but %d were sold", taken, item, want)
			}
		}
		if paid := s.number("SELECT held FROM transfer WHERE id = 'merchant'"); paid != orders {
			t.Errorf("%d of %d orders are paid", paid, orders)
		}
		mean := meanGroupSize(ctx, t, payments)
		if mean < minMeanGroup {
			t.Errorf("a group had %.1f calls on average, want at least %d", mean, minMeanGroup)
		}
		t.Logf("%d commits and %d aborts, in groups of %.1f calls", orders, load.Aborted.Load(), mean)
	})
}

func meanGroupSize(ctx context.Context, t *testing.T, agent *child) float64 {
	t.Helper()
	_, metrics := definiteResponse(ctx, t, http.MethodGet, "http://"+agent.listens()+"/metrics", "")
	return testkit.Metric(t, metrics, "assent_agent_grouped_calls_total") / max(testkit.Metric(t, metrics, "assent_agent_groups_total"), 1)
}

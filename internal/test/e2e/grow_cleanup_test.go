//go:build deep

package e2e

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// awaitCleanUp commits a transaction at bank-a, and waits until that ledger has deleted its record and all earlier ones.
// Only calls carry watermarks, so keepBusy must call the ledger.
func (g *growth) awaitCleanUp(home int, keepBusy func()) {
	g.t.Helper()
	query := "SELECT txn FROM assent_outcome WHERE txn <= '" + g.appendAt("bank-a", home) + "'"
	if len(g.rows("bank-a", query)) == 0 {
		g.t.Fatal("the ledger has no record to delete")
	}
	growthPoller.Await(g.t, "the ledger's clean-up", func() bool {
		keepBusy()
		return len(g.rows("bank-a", query)) == 0
	})
}

func (g *growth) appendAt(service string, home int) (id string) {
	return g.submit(home, "completed", keyedOrder{list: "other"}.appendAt(service))
}

// The busy shard forgets by count. The quiet shards must not hold the clean-up back for their whole retention.
func TestGrowCleansUpWithOneBusyShard(t *testing.T) {
	t.Parallel()
	const busy = 2
	g := newGrowth(t, "--retention", "1h", "--transactions-retained", "40").open()
	g.placeSomeOrders()
	g.grow()
	g.placeSomeOrders()
	g.awaitCleanUp(busy, func() { g.appendAt("bank-a", busy) })
	g.audit()
}

// A ledger commits in one phase, but its responses are lost until other shards have forgotten later transactions. If
// their calls let the ledger delete its record, the retry would run a second time, or be refused.
func TestGrowRunsAnUnconfirmedOnePhaseCommitOnce(t *testing.T) {
	t.Parallel()
	const service, list = "bank-c", "unconfirmed"
	g, proxy := newGrowth(t, "--retention", "1s").open(), newBalancer(t)
	book, err := ledger.Open(g.dir, service, 1, 0, nil)
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = book.Close() })
	testkit.NoError(t, book.Serve("127.0.0.1:0"))
	proxy.add(strings.TrimPrefix(book.URL(), "http://"))
	testkit.NoError(t, book.RegisterAt(g.ctx, g.balance, proxy.url))
	var first sync.Once
	proxy.setFilter(func(c *agentCall) bool {
		lost := bytes.Contains(c.body, []byte(list))
		if lost {
			first.Do(func() { proxy.send(g.ctx, c, 0) })
		}
		return !lost
	})
	// Of four shards, shard 0 would share its scope in the ledger with the old records. So the home must be another.
	id := g.submit(1, "none", keyedOrder{list: list, number: 1}.appendAt(service))
	growthPoller.Await(t, "the commit", func() bool { return len(g.stored(service, list)) > 0 })

	g.grow()
	home := 0
	keepBusy := func() {
		home++
		g.appendAt("bank-a", home)
		g.appendAt(service, home)
	}
	for range 2 { // the second wait gives the ledger time to act on a wrong watermark
		g.awaitCleanUp(0, keepBusy)
	}
	g.awaitState(id, "preparing")
	proxy.setFilter(nil)
	g.awaitState(id, "committed")
	if got := g.stored(service, list); !slices.Equal(got, []string{"1"}) {
		t.Errorf("the ledger has %s", got)
	}
	growthPoller.Await(t, "the deletion of its record", func() bool {
		keepBusy()
		return !slices.Contains(g.rows(service, "SELECT txn FROM assent_outcome"), id)
	})
}

//go:build deep

package e2e

import (
	"testing"

	"github.com/assent-tx/assent/internal/demo/shop"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// TestEventsFollowTheCommitOrderAcrossFailovers commits 2,000 changes to ten rows, and kills the leader of each shard in turn.
func TestEventsFollowTheCommitOrderAcrossFailovers(t *testing.T) {
	for _, broker := range shop.Brokers {
		t.Run(broker.Name, func(t *testing.T) {
			c := openChangedRows(t, shop.Config{Binary: build(t), Nodes: 3, Customers: 10}, broker)
			wait := c.start(2000, 16, mixedChanges...)
			awaitChanges := func(n int64) {
				for c.committed.Load() < n { // the time limit applies to each change
					before := c.committed.Load()
					testkit.Poller{Timeout: stepTimeout}.Await(c.t, "a change", func() bool { return c.committed.Load() > before || before >= n })
				}
			}
			for shard := range uint32(3) {
				awaitChanges(300 + 500*int64(shard))
				leader, err := c.Cluster.AwaitLeader(t.Context(), shard, nil)
				testkit.NoError(c.t, err)
				leader.Kill()
				t.Logf("killed the leader of shard %d after %d changes", shard, c.committed.Load())
				awaitChanges(500 + 500*int64(shard))
				testkit.NoError(c.t, leader.Start(t.Context()))
			}
			wait()
			c.wantCommitOrder()
		})
	}
}

//go:build integration

package cluster_test

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
)

func TestLeaderThatPeersCannotConnectToHandsOver(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 3)
	all := w.foundBehindLinks(func(c *node.Config) { c.Cluster.ProbeEvery = 100 * time.Millisecond })
	w.await("each node leads a shard", func() bool {
		return len(map[*machine]bool{w.leader(0): true, w.leader(1): true, w.leader(2): true}) == 3
	})
	w.serve(w.members[0], "bank-a", "bank-b")
	isolated := w.leader(1) // the balancer runs on another node, and cannot call the isolated node
	for _, m := range w.members {
		all.set(m, isolated, linkRefusing)
	}
	w.await("it hands over", func() bool { return !isolated.leads(1) })
	for shard := range w.shards {
		w.submit(w.other(isolated), transfer(driver.NewID().WithHome(shard, w.shards).String(), 1, 2, 1))
	}
	w.awaitImpaired(isolated)

	for _, m := range w.members {
		all.set(m, isolated, linkUp)
	}
	w.awaitImpaired()
}

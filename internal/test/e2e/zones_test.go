//go:build deep

package e2e

import (
	"context"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var zoneRounds = flag.Int("zones.rounds", 2, "how often TestEachZoneIsCutOffInTurn cuts off every zone")

// Six nodes run in three zones that are 10 ms apart, and clients transfer money. Each zone is cut off in turn. Every shard
// must get a leader elsewhere, commits must continue, and the books must match what the clients were told.
func TestEachZoneIsCutOffInTurn(t *testing.T) {
	const shards = 6
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(2+3**zoneRounds)*time.Minute)
	defer cancel()
	sixNodes := func(binary, dir string, _ int, flags ...string) (*serveproc.Cluster, error) {
		return serveproc.NewCluster(binary, dir, 6, flags...)
	}
	c := clusterOf(t, sixNodes, shards, "--election-timeout", "1s")
	zones := []string{"a", "b", "c"}
	zoneOf := map[*serveproc.Process]string{}
	for i, n := range c.Nodes {
		zoneOf[n] = zones[i/2] // consecutive names share a zone, which is the worst case for a founding without zones
	}
	connect := func(lost string) {
		for _, from := range c.Nodes {
			for _, to := range c.Nodes {
				if a, b := zoneOf[from], zoneOf[to]; a != b {
					c.Links.Set(from.Name, to.Name, serveproc.Link{Delay: 5 * time.Millisecond, Held: a == lost || b == lost})
				}
			}
		}
	}
	connect("")
	for _, n := range c.Nodes {
		if err := n.Launch(hashChecks, "ASSENT_ZONE="+zoneOf[n]); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	c.connect()
	gates := []*gate{c.behindGate(ctx, "bank-a"), c.behindGate(ctx, "bank-b")}
	l, working := c.newLoad(ctx)
	c.oneShots(working, l, 6)
	progress := func(when string) {
		t.Helper()
		if err := c.bank.progress(ctx, 60); err != nil { // enough to need every shard
			t.Fatalf("%s: %v; %s", when, err, c.caller.seen())
		}
	}
	for round := range *zoneRounds * len(zones) {
		lost := zones[round%len(zones)]
		progress("with all zones")
		connect(lost)
		for shard := range uint32(shards) {
			testkit.AwaitContext(ctx, t, fmt.Sprintf("a leader of shard %d outside zone %s", shard, lost), func() bool {
				leader := c.Leader(ctx, shard)
				return leader != nil && zoneOf[leader] != lost
			})
		}
		progress("without zone " + lost)
		connect("")
		if err := c.Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	l.stop()
	if err := c.Settled(ctx); err != nil {
		t.Fatal(err)
	}
	c.bank.audit(ctx, t)
	for _, g := range gates {
		g.judge(t)
	}
}

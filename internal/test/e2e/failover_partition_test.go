//go:build integration

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// Two leaders are partitioned from each other, but both reach the third node. Each keeps its
// quorum, so there is no election. Cross-shard messages and forwarded requests are relayed
// through the third node, and nothing aborts.
//
//tiers:deep
func TestPartitionedLeadersRelayThroughTheThirdNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c, _ := twoBooks(ctx, t, 3)
	c.steady(ctx, 3)
	l, working := c.newLoad(ctx)
	c.oneShots(working, l, 6)
	c.stepByStep(working, l, 3, deferred)
	for _, cut := range []serveproc.Link{{Cut: true}, {Held: true}} {
		const tries = 3 // a node that stalls past the election timeout loses leadership even without a partition
		for try := 1; c.apart(ctx, cut); try++ {
			if try == tries {
				t.Fatalf("%+v: leadership changed in each of %d attempts", cut, tries)
			}
		}
	}
	l.stop()
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
	t.Log(c.caller.seen())
	if c.bank.aborted.Load() > 0 {
		t.Errorf("transactions were aborted: %v", c.bank.reasons)
	}
}

// apart partitions two leaders from each other under load, and reports whether either lost
// leadership.
func (c *cluster) apart(ctx context.Context, cut serveproc.Link) (taken bool) {
	c.t.Helper()
	c.steady(ctx, 3)
	var a, b *serveproc.Process
	for a == b { // wait for leaders to be balanced
		var err error
		if a, err = c.AwaitLeader(ctx, 0, nil); err != nil {
			c.t.Fatal(err)
		}
		if b, err = c.AwaitLeader(ctx, 1, nil); err != nil {
			c.t.Fatal(err)
		}
	}
	c.Links.Set(a.Name, b.Name, cut)
	c.Links.Set(b.Name, a.Name, cut)
	start := time.Now()
	for _, n := range []int64{100, 100, 100} { // transactions already in flight at the partition prove nothing
		if err := c.bank.progress(ctx, n); err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(time.Second)
	}
	c.t.Logf("%s and %s are apart (%+v) for %v: the longest time without a commit is %v", a.Name, b.Name, cut,
		time.Since(start).Round(time.Millisecond), c.bank.gap(start, time.Now()).Round(time.Millisecond))
	for shard, n := range []*serveproc.Process{a, b} {
		now, err := c.AwaitLeader(ctx, uint32(shard), nil)
		if err != nil {
			c.t.Fatal(err)
		}
		if now != n {
			c.t.Logf("shard %d was taken from %s", shard, n.Name)
			taken = true
		}
	}
	c.Links.Heal()
	for _, n := range []*serveproc.Process{a, b} {
		for {
			body, err := n.Get(ctx, "/v1/cluster")
			if err != nil {
				c.t.Fatal(err)
			}
			if !strings.Contains(string(body), `"down"`) {
				break
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	return taken
}

// steady waits until leadership has been stable for a while. A new cluster is still balancing
// leaders and propagating members and services.
func (c *cluster) steady(ctx context.Context, shards uint32) {
	c.t.Helper()
	const quiet = 3 * time.Second
	last, since := "", time.Now()
	for time.Since(since) < quiet {
		now := ""
		for shard := range shards {
			n, err := c.AwaitLeader(ctx, shard, nil)
			if err != nil {
				c.t.Fatal(err)
			}
			now += n.Name + " "
		}
		if now != last {
			last, since = now, time.Now()
		}
		time.Sleep(50 * time.Millisecond)
	}
}

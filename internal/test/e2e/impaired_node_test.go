//go:build deep

package e2e

import (
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// releaseOnHosts passes the path of the latest release's binary to the test process on the hosts.
const releaseOnHosts = "ASSENT_TEST_RELEASE"

// TestHostsSurviveAnImpairedLeader drops the packets of a leader to the services, and later those of its peer
// port. The balancer runs on a node of the latest release, and must not move leaders back.
func TestHostsSurviveAnImpairedLeader(t *testing.T) {
	older := os.Getenv(releaseOnHosts)
	if older == "" {
		var err error
		if older, err = releases[len(releases)-1].assent(); err != nil {
			t.Fatal(err)
		}
	}
	runOnHosts(t, impairLeader, releaseOnHosts+"="+older)
}

func impairLeader(t *testing.T, h hosts, binary string) {
	const shards = 3
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	c := h.startCluster(ctx, t, shards, os.Getenv(releaseOnHosts), binary, "--election-timeout", "3s") // a busy machine must not cause elections
	healthy, impaired := c.Nodes[1], c.Nodes[2]
	command := func(args ...string) string {
		out, _ := exec.CommandContext(ctx, binary, append(args, "--url", healthy.URL)...).CombinedOutput() // status fails with findings
		return string(out)
	}
	await := func(what string, ok func() bool) {
		t.Helper()
		began := time.Now()
		poller := testkit.Poller{Timeout: 90 * time.Second, Interval: 200 * time.Millisecond}
		if !poller.Poll(ok) {
			t.Fatalf("timed out until %s:\n%s%s", what, command("status"), command("cluster", "status"))
		}
		t.Logf("%s after %v", what, time.Since(began).Round(100*time.Millisecond))
	}
	leads := func() bool {
		return c.Leader(ctx, 0) == impaired || c.Leader(ctx, 1) == impaired || c.Leader(ctx, 2) == impaired
	}
	ip := func(args string) {
		t.Helper()
		if _, err := asRoot(ctx, "", strings.Fields("ip -n "+h.host(3)+" "+args)...); err != nil {
			t.Fatal(err)
		}
	}
	// Table 9 sends packets to a gateway that does not exist. The test can still use the node's API.
	ip("neigh add " + address(99) + " lladdr 02:00:00:00:00:99 dev eth0")
	ip("route add default via " + address(99) + " table 9")
	l, working := c.newLoad(ctx)
	c.oneShots(working, l, 2)
	for _, fault := range []struct{ packets, finding string }{
		{"to " + address(testHost) + " ipproto tcp sport 10000-65534", "Node n3 cannot connect to bank-"},
		{"ipproto tcp sport 7072", "Other nodes cannot connect to node n3"},
	} {
		await("n1 balances and n3 leads", func() bool {
			placed := true
			for shard, n := range c.Nodes {
				if c.Leader(ctx, uint32(shard)) != n {
					command("cluster", "transfer", strconv.Itoa(shard), "--to", n.Name)
					placed = false
				}
			}
			return placed
		})
		ip("rule add " + fault.packets + " table 9")
		await("the status names n3", func() bool { return strings.Contains(command("status"), fault.finding) })
		await("n3 hands over", func() bool { return !leads() })
		elections := len(won.FindAllString(impaired.LogText(), -1))
		for end := time.Now().Add(10 * time.Second); time.Now().Before(end); { // ten rounds of the balancer
			if err := c.bank.progress(ctx, 5); err != nil {
				t.Fatalf("%v; %s", err, c.caller.seen())
			}
		}
		if len(won.FindAllString(impaired.LogText(), -1)) > elections {
			t.Error("leadership returned to the impaired node")
		}
		ip("rule delete " + fault.packets + " table 9")
		await("the finding clears", func() bool { return !strings.Contains(command("status"), fault.finding) })
		await("n3 leads again", leads)
	}
	l.stop()
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
}

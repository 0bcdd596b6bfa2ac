//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// wideNodes is also the number of shards. With three replicas, each node then lacks some shards, and knows their
// leaders only from the other nodes' statuses.
const wideNodes = 5

// wideCluster has a service whose locks are at each shard.
type wideCluster struct {
	*serveproc.Cluster
	t        *testing.T
	services [wideNodes]string // by shard
}

// The steps share one cluster, because its start is the expensive part.
func TestWideClusterUpgradesAndThenDoesLittleWork(t *testing.T) {
	previous, current := must(t, releases[len(releases)-1].assent), build(t)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	nodes, err := serveproc.NewCluster(previous, t.TempDir(), wideNodes, "--shards", fmt.Sprint(wideNodes))
	testkit.NoError(t, err)
	t.Cleanup(nodes.Close)
	c := &wideCluster{Cluster: nodes, t: t}
	restart := func(binary string, n *serveproc.Process) {
		t.Helper()
		n.Kill()
		n.Use(binary)
		testkit.NoError(t, n.Start(ctx))
	}
	for _, n := range c.Nodes[2:] {
		n.Use(current)
	}
	testkit.NoError(t, c.Start(ctx))
	c.register(ctx)
	c.awaitAgreement(ctx)

	// The other nodes believe that this node has their statuses, and send it brief messages after its rollback.
	restart(previous, c.Nodes[2])
	c.awaitAgreement(ctx)
	c.commitThroughEachNode(ctx)

	// The last node must learn from other nodes of both versions whom they reach, and which shards the first node leads.
	first, last := c.Nodes[0], c.Nodes[wideNodes-1]
	c.Links.Set(first.Name, last.Name, serveproc.Link{Cut: true})
	c.Links.Set(c.Nodes[3].Name, last.Name, serveproc.Link{Cut: true})
	c.commitThroughEachNode(ctx)
	c.Links.Heal()

	for _, n := range c.Nodes[:3] {
		restart(current, n)
	}
	c.awaitAgreement(ctx)
	c.commitThroughEachNode(ctx)

	// Elections and resent messages only add work, so the counts need one undisturbed attempt.
	testkit.Eventually(t, c.checkIdleTraffic)
	testkit.Eventually(t, func() error { return c.checkAppends(ctx) })
}

func (c *wideCluster) register(ctx context.Context) {
	c.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(testkit.ServeAgreement))
	c.t.Cleanup(server.Close)
	for i := 0; slices.Contains(c.services[:], ""); i++ {
		name, hash := fmt.Sprint("s", i), fnv.New32a()
		_, _ = hash.Write([]byte(name))
		c.services[hash.Sum32()%wideNodes] = name
	}
	spec := fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}}`, server.URL)
	for _, name := range c.services {
		testkit.EventuallyContext(ctx, c.t, func() error {
			if status, text := testkit.Send(ctx, c.t, http.MethodPut, c.Nodes[0].URL+"/v1/services/"+name, spec); status >= 300 {
				return fmt.Errorf("register %s: %d %s", name, status, text)
			}
			return nil
		})
	}
}

// awaitAgreement waits until every node reports all nodes as up, and the same leader and replicas for each shard.
func (c *wideCluster) awaitAgreement(ctx context.Context) {
	c.t.Helper()
	type view struct {
		Placement []struct {
			Leader           string
			Voters, Learners []string
		}
	}
	testkit.EventuallyContext(ctx, c.t, func() error {
		var views [wideNodes]view
		for i, n := range c.Nodes {
			body, err := n.Get(ctx, "/v1/cluster")
			if err != nil {
				return err
			}
			testkit.NoError(c.t, json.Unmarshal(body, &views[i]))
			for _, p := range views[i].Placement {
				if p.Leader != "" && len(p.Voters) == 0 {
					c.t.Fatalf("%s has taken a brief message for a status: %s", n.Name, body)
				}
			}
			if len(views[i].Placement) != wideNodes || strings.Contains(string(body), `"down"`) || !reflect.DeepEqual(views[i], views[0]) {
				return fmt.Errorf("%s reports %s, and the first node %+v", n.Name, body, views[0])
			}
		}
		return nil
	})
}

// commit sends a transaction to one node, until it is complete. Its two locks are at shards other than its home.
func (c *wideCluster) commit(ctx context.Context, through *serveproc.Process, home int) {
	c.t.Helper()
	id := assent.NewID()
	id = fmt.Sprintf("%s%03x%s", id[:15], home, id[18:])
	body := fmt.Sprintf(`{"id":%[1]q,"wait":"completed","timeout":"5m","operations":[`+
		`{"service":%[2]q,"payload":1,"locks":[{"key":%[1]q}]},{"service":%[3]q,"payload":1,"locks":[{"key":%[1]q}]}]}`,
		id, c.services[(home+1)%wideNodes], c.services[(home+2)%wideNodes])
	testkit.EventuallyContext(ctx, c.t, func() error {
		status, text := testkit.Send(ctx, c.t, http.MethodPost, through.URL+"/v1/transactions", body)
		if strings.Contains(text, `"state":"abort`) {
			c.t.Fatalf("through %s: %s", through.Name, text)
		}
		if status != http.StatusOK || !strings.Contains(text, `"state":"commit`) {
			return fmt.Errorf("through %s to shard %d: %d %s", through.Name, home, status, text)
		}
		return nil
	})
}

func (c *wideCluster) commitThroughEachNode(ctx context.Context) {
	c.t.Helper()
	for _, n := range c.Nodes {
		for home := range wideNodes {
			c.commit(ctx, n, home)
		}
	}
}

// checkIdleTraffic counts the bytes of a few rounds of statuses. Timers drive all idle traffic, so a slow machine lowers it.
func (c *wideCluster) checkIdleTraffic() error {
	const maxBytesPerSecond = 40_000 // a node sends about 27 kB/s, and would send about 60 kB/s with full statuses
	sent := func() (bytes int64) {
		for _, n := range c.Nodes {
			bytes += c.Links.SentBytes(n.Name)
		}
		return bytes
	}
	start := time.Now()
	before := sent()
	time.Sleep(time.Second) // the measurement itself
	rate := float64(sent()-before) / wideNodes / time.Since(start).Seconds()
	c.t.Logf("an idle node sends %.0f bytes a second", rate)
	if rate == 0 || rate > maxBytesPerSecond {
		return fmt.Errorf("an idle node sends %.0f bytes a second, want at most %d", rate, maxBytesPerSecond)
	}
	return nil
}

// checkAppends counts the appends of transactions that run one at a time, and so share few appends.
func (c *wideCluster) checkAppends(ctx context.Context) error {
	const (
		transactions = 4 * wideNodes
		maxAppends   = 4 + 2*3 // BEGIN, COMMIT and two ACKs, and three appends for each lock at another shard
	)
	before, _, err := c.Appends(ctx)
	if err != nil {
		return err
	}
	for i := range transactions {
		c.commit(ctx, c.Nodes[0], i%wideNodes)
	}
	after, _, err := c.Appends(ctx)
	if err != nil {
		return err
	}
	each := float64(after-before) / transactions
	c.t.Logf("a transaction takes %.1f appends", each)
	if each == 0 || each > maxAppends {
		return fmt.Errorf("a transaction takes %.1f appends, want at most %d", each, maxAppends)
	}
	return nil
}

//go:build integration

package e2e

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var failoverKills = flag.Int("failover.kills", 2, "how many leaders TestFailoverGap kills")

// TestFailoverGap measures how long commits stop when a leader is killed. The gap is that of the worst shard,
// as Go clients see it. The test asserts only that every transaction commits at both of its participants.
//
//tiers:deep
func TestFailoverGap(t *testing.T) {
	for _, shards := range []int{1, 6} {
		t.Run(fmt.Sprint("shards=", shards), func(t *testing.T) { measureFailover(t, shards) })
	}
}

func measureFailover(t *testing.T, shards int) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(*failoverKills)*time.Minute+time.Minute)
	defer cancel()
	c := clusterOf(t, serveproc.NewPlainCluster, shards)
	c.start(ctx)
	commits := c.registerInstantServices(ctx)
	l, working := c.newLoad(ctx)
	homes := c.loadEachShard(working, l, shards)
	gap := func(from time.Time) (longest time.Duration) {
		to := time.Now()
		for _, home := range homes {
			longest = max(longest, home.gap(from, to))
		}
		return longest
	}
	progress := func() {
		t.Helper()
		for _, home := range homes {
			if err := home.progress(ctx, 5); err != nil {
				t.Fatal(err)
			}
		}
	}
	var gaps, quiet []time.Duration
	for i := range *failoverKills {
		progress()
		if shards > 1 {
			c.steady(ctx, uint32(shards)) // the restarted node gets its share of the leaders back
		}
		leader, err := c.AwaitLeader(ctx, uint32(i%shards), nil)
		if err != nil {
			t.Fatal(err)
		}
		before := time.Now()
		time.Sleep(500*time.Millisecond + rand.N(200*time.Millisecond)) // the baseline
		quiet = append(quiet, gap(before))
		killed := time.Now()
		leader.Kill()
		progress()
		time.Sleep(500 * time.Millisecond) // a later stall counts too
		gaps = append(gaps, gap(killed))
		t.Logf("kill %d (%s): %v without a commit (%v before)", i+1, leader.Name, gaps[i].Round(time.Millisecond), quiet[i].Round(time.Millisecond))
		if err := leader.Start(ctx, hashChecks); err != nil {
			t.Fatal(err)
		}
	}
	l.stop()
	submitted, early := 0, 0
	for _, home := range homes {
		submitted += len(home.told)
	}
	if c.quiet(ctx) && commits() != submitted*len(instantServices) {
		t.Errorf("%d transactions committed, but %d branches", submitted, commits())
	}
	for _, n := range c.Nodes {
		early += strings.Count(n.LogText(), "the leader's process is gone")
	}
	t.Logf("%d transactions, %d early elections", submitted, early)
	for _, d := range []struct {
		what string
		list []time.Duration
	}{{"after the kill", gaps}, {"before the kill", quiet}} {
		slices.Sort(d.list)
		at := func(q float64) time.Duration {
			return d.list[int(q*float64(len(d.list)-1)+0.5)].Round(time.Millisecond)
		}
		t.Logf("shards: %d, kills: %d, longest time without a commit %s: p50 %v, p90 %v, p99 %v, max %v", shards, len(d.list), d.what, at(.5), at(.9), at(.99), at(1))
	}
}

var instantServices = []string{"left", "right"}

// registerInstantServices registers services that respond at once, so that their latency does not hide the
// failover's. The returned function counts the branches that have committed.
func (c *cluster) registerInstantServices(ctx context.Context) (commits func() int) {
	c.t.Helper()
	var mu sync.Mutex
	committed := map[string]bool{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/prepare":
		case "/commit":
			mu.Lock()
			committed[r.Header.Get("Idempotency-Key")] = true
			mu.Unlock()
		default:
			c.t.Errorf("unexpected call to %s", r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		testkit.ServeAgreement(w, r)
	}))
	c.t.Cleanup(server.Close)
	spec := fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}}`, server.URL)
	for _, name := range instantServices {
		if status, text := testkit.Send(ctx, c.t, http.MethodPut, c.Nodes[0].URL+"/v1/services/"+name, spec); status >= 300 {
			c.t.Fatalf("register %s: %d %s", name, status, text)
		}
	}
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(committed)
	}
}

// loadEachShard starts one client for each shard, and at least four. Each submits transactions with that shard
// as their home, at most one every 10 ms, so that the load leaves CPU time for the election. The returned banks
// record the commits of each shard.
func (c *cluster) loadEachShard(ctx context.Context, l *load, shards int) []*bank {
	homes := make([]*bank, shards)
	for i := range homes {
		homes[i] = &bank{told: map[string]string{}}
	}
	for i := range max(shards, 4) {
		l.all.Go(func() {
			pace := time.NewTicker(10 * time.Millisecond)
			defer pace.Stop()
			for home := i % shards; ctx.Err() == nil; <-pace.C {
				id := assent.NewID()
				s := assent.Submission{ID: fmt.Sprintf("%s%03x%s", id[:15], home, id[18:]), Timeout: coveredTimeout}
				for _, name := range instantServices {
					s.Operations = append(s.Operations, assent.Operation{Service: name, Payload: 1, Locks: []assent.Lock{assent.Exclusive(s.ID)}})
				}
				hard, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
				_, err := c.client.Submit(hard, s)
				cancel()
				if err != nil {
					c.t.Errorf("transaction %s: %v", s.ID, err)
					return
				}
				homes[home].tell(s.ID, "committed", "")
			}
		})
	}
	return homes
}

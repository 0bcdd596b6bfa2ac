package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var failoverKills = flag.Int("failover.kills", 2, "how many leaders TestFailoverGap kills")

// twoBooks starts a cluster with two ledgers behind gates.
func twoBooks(ctx context.Context, t *testing.T, shards int) (*cluster, []*gate) {
	t.Helper()
	c := newCluster(t, shards)
	c.start(ctx)
	c.bank.covered = true
	return c, []*gate{c.behindGate(ctx, "bank-a"), c.behindGate(ctx, "bank-b")}
}

func deferred(string) bool { return false }

// A leader is paused under load until a successor has finished its open transactions. It then
// resumes as a stale leader, with calls in flight. Every transfer must match its reported
// outcome, and no branch may be both committed and rolled back.
func TestResumedStaleLeaderChangesNoOutcome(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c, gates := twoBooks(ctx, t, 1)
	l, working := c.newLoad(ctx)
	c.oneShots(working, l, 8)
	c.stepByStep(working, l, 3, deferred)
	for range 3 {
		if err := c.bank.progress(ctx, 30); err != nil {
			t.Fatal(err)
		}
		zombie, err := c.AwaitLeader(ctx, 0, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(rand.N(50 * time.Millisecond)) // pause at a random point
		zombie.Pause()
		next, err := c.AwaitLeader(ctx, 0, zombie)
		if err != nil {
			zombie.Resume()
			t.Fatal(err)
		}
		err = c.bank.progress(ctx, 30)
		zombie.Resume()
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s was paused, and %s took over", zombie.Name, next.Name)
	}
	if err := c.bank.progress(ctx, 50); err != nil {
		t.Fatal(err)
	}
	l.stop()
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
	late := 0
	for _, g := range gates {
		late += g.judge(t)
	}
	t.Logf("%d calls came from a leader after its successor's", late)
	if c.bank.aborted.Load() > 0 { // no participant refuses, and a new leader must not abort anything
		t.Errorf("transfers were aborted: %v", c.bank.reasons)
	}
}

// A leader dies with transactions in every state: waiting for locks, partly prepared, and
// interactive ones that hold locks, have executed work or are committing. All must commit.
func TestLeaderDeathAbortsNothing(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c, gates := twoBooks(ctx, t, 1)
	dead := make(chan struct{})
	over := sync.OnceFunc(func() { close(dead) })
	defer over() // a gate does not close before its calls have ended
	gates[1].mu.Lock()
	gates[1].slow = func(phase string) { // blocks until the kill
		if phase == "prepare" {
			<-dead
		}
	}
	gates[1].mu.Unlock()
	a, b := c.bank.places[0], c.bank.places[1]
	gates = append(gates, c.behindGate(ctx, "bank-c"))
	third := c.bank.places[2]

	leader, err := c.AwaitLeader(ctx, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	const heaped, apart = 8, 12
	const within = 2 * time.Minute // the kill included
	for i := range heaped + apart {
		id := assent.NewID()
		ops := c.bank.transfer(id, a, b, 0)
		if i < heaped { // these also wait for a common key
			ops[0].Locks = append(ops[0].Locks, assent.Exclusive("heap"))
		}
		all.Go(func() {
			at := i
			o, err := c.caller.submit(ctx, &at, id, ops, within)
			switch {
			case err != nil:
				t.Error(err)
			case o.Abort != nil || !strings.HasPrefix(o.State, "commit"):
				t.Errorf("transaction %s is %s: %+v", id, o.State, o.Abort)
			default:
				c.bank.tell(id, "committed", "")
			}
		})
	}
	var opened sync.WaitGroup // waits for the interactive transactions to reach their states
	for i := range 4 {
		opened.Add(1)
		all.Go(func() {
			var last string
			arrived := sync.OnceFunc(opened.Done)
			defer arrived() // also if it never begins
			err := c.client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
				last = tx.ID()
				ops := c.bank.transfer(tx.ID(), third, a, 1+i)
				err := tx.Lock(ctx, assent.Exclusive(fmt.Sprint("own/", i)).Of("bank-a"))
				if err == nil {
					// The ledger has one open branch at a time: only one transaction executes.
					_, err = tx.Do(ctx, assent.StepOperation{Operation: ops[0], Now: i == 0})
				}
				arrived()
				if err != nil {
					return err
				}
				select {
				case <-dead:
				case <-ctx.Done():
				}
				return tx.Defer(ctx, ops[1].Service, ops[1].Payload, ops[1].Locks...)
			}, assent.WithTries(1), assent.WithTimeout(within), assent.WithIdleTimeout(20*time.Second))
			if err != nil {
				t.Errorf("interactive transaction %s: %v", last, err)
				return
			}
			c.bank.tell(last, "committed", "")
		})
	}
	opened.Wait()
	waiting, preparing := 0, 0
	for waiting == 0 || preparing == 0 {
		for state, n := range map[string]*int{"active": &waiting, "preparing": &preparing} {
			body, err := leader.Get(ctx, "/v1/transactions?page_size=100&state="+state)
			if ctx.Err() != nil || t.Failed() {
				t.Fatalf("%d transactions are waiting for locks, %d are preparing: %v", waiting, preparing, err)
			}
			*n = strings.Count(string(body), map[string]string{"active": `"waits_for":`, "preparing": `"state":"preparing"`}[state])
		}
	}
	leader.Kill()
	over()
	t.Logf("%s was killed with %d transactions waiting for locks and %d preparing", leader.Name, waiting, preparing)
	all.Wait()
	if err := leader.Start(ctx, hashChecks); err != nil {
		t.Fatal(err)
	}
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
	for _, g := range gates {
		g.judge(t)
	}
	body, err := leader.Get(ctx, "/v1/transactions?page_size=100")
	if err != nil {
		t.Fatal(err)
	}
	var list struct{ Transactions []outcome }
	if err := json.Unmarshal(body, &list); err != nil {
		t.Fatal(err)
	}
	for _, o := range list.Transactions {
		if o.Abort != nil {
			t.Errorf("aborted: %+v", o.Abort)
		}
	}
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

// Two leaders are partitioned from each other, but both reach the third node. Each keeps its
// quorum, so there is no election. Cross-shard messages and forwarded requests are relayed
// through the third node, and nothing aborts.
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

// During a rolling restart under load, a client that fails over to the next node sees no
// error, and no transaction aborts.
func TestRollingRestartAbortsNothing(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c, _ := twoBooks(ctx, t, 2)
	l, working := c.newLoad(ctx)
	c.oneShots(working, l, 6)
	c.stepByStep(working, l, 3, deferred)
	if err := c.bank.progress(ctx, 30); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	for _, n := range c.Nodes {
		led := time.Now()
		if code := n.Terminate(); code != 0 {
			t.Errorf("%s ended with exit code %d", n.Name, code)
		}
		ended := time.Now()
		if err := c.bank.progress(ctx, 20); err != nil {
			t.Fatal(err)
		}
		if err := n.Start(ctx, hashChecks); err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: ended in %v, ready again after %v", n.Name, ended.Sub(led).Round(time.Millisecond), time.Since(led).Round(time.Millisecond))
		if err := c.bank.progress(ctx, 20); err != nil {
			t.Fatal(err)
		}
	}
	end := time.Now()
	l.stop()
	if c.quiet(ctx) {
		c.bank.audit(ctx, t)
	}
	t.Log("longest time without a commit:", c.bank.gap(start, end).Round(time.Millisecond), "-", c.caller.seen())
	if c.bank.aborted.Load() > 0 {
		t.Errorf("transactions were aborted: %v", c.bank.reasons)
	}
}

// gap is the longest time without a commit between two moments.
func (b *bank) gap(from, to time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	longest, last := time.Duration(0), from
	for _, at := range b.commits {
		if at.Before(from) || at.After(to) {
			continue
		}
		longest, last = max(longest, at.Sub(last)), at
	}
	return max(longest, to.Sub(last))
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

// TestFailoverGap measures how long commits stop when a leader is killed. The gap is that of the worst shard,
// as Go clients see it. The test asserts only that every transaction commits at both of its participants.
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
		response := `{}`
		switch r.URL.Path {
		case "/prepare":
			response = `{"vote":"yes"}`
		case "/commit":
			mu.Lock()
			committed[r.Header.Get("Idempotency-Key")] = true
			mu.Unlock()
		default:
			c.t.Errorf("unexpected call to %s", r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, response) // the caller may have been killed
	}))
	c.t.Cleanup(server.Close)
	spec := fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}}`, server.URL)
	for _, name := range instantServices {
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, c.Nodes[0].URL+"/v1/services/"+name, strings.NewReader(spec))
		if err != nil {
			c.t.Fatal(err)
		}
		request.Header.Set("Content-Type", "application/json")
		request.Close = true
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			c.t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		if err := errors.Join(err, response.Body.Close()); err != nil || response.StatusCode >= 300 {
			c.t.Fatalf("register %s: %s, %v", name, text, err)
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

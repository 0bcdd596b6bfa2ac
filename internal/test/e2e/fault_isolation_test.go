//go:build deep

package e2e

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var neighbourMinutes = flag.Float64("neighbours.minutes", 0.5, "how long TestNeighbours compares; from 40 on within 10 %")

const (
	neighbourNodes  = 5
	neighbourShards = 4
	clockAhead      = 10 * time.Minute
)

// neighbourhood is a cluster under steady load. Some transactions use a service or shard that
// may be unavailable; only the others are measured.
type neighbourhood struct {
	*serveproc.Cluster
	t       *testing.T
	lost    uint32               // the shard that is periodically unavailable
	stopped []*serveproc.Process // the nodes that are paused to cause that
	awake   sync.Mutex           // held while they are stopped
	ahead   string               // the file that sets one node's clock skew
	caller  *caller

	committed atomic.Int64 // unaffected transactions only
	mu        sync.Mutex
	took      []time.Duration
	refusals  map[string]int
}

// usage is a sample of a cluster's resource use.
type usage struct {
	memory    float64 // bytes, of the nodes that are never stopped
	messages  float64 // between available shards, since the start
	committed float64 // unaffected transactions, since the start
}

// TestNeighbours runs two clusters with the same load. In one, a service hangs, a shard is
// periodically unavailable, and a clock is ten minutes ahead. The throughput of unrelated
// transactions, memory use and message counts must be similar in both.
func TestNeighbours(t *testing.T) {
	length := time.Duration(*neighbourMinutes * float64(time.Minute))
	within := 0.5 // allows for concurrent tests
	if length >= 40*time.Minute {
		within = 0.1 // the retry backoff for an unresponsive service grows for 11 minutes
	}
	ctx, cancel := context.WithTimeout(t.Context(), length+5*time.Minute)
	defer cancel()
	calm, troubled := newNeighbourhood(ctx, t, false), newNeighbourhood(ctx, t, true)
	both := []*neighbourhood{calm, troubled}
	working, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	for _, n := range both {
		n.work(working, &all)
	}
	all.Go(func() { troubled.trouble(working, length) })

	begin := time.Now()
	const looks = 20
	var seen [2][]usage
	for i := range looks {
		select {
		case <-time.After(time.Until(begin.Add(length * time.Duration(i+1) / looks))):
		case <-ctx.Done():
			t.Fatal(ctx.Err())
		}
		for j, n := range both {
			u, err := n.usage(ctx)
			if err != nil {
				t.Fatal(err)
			}
			seen[j] = append(seen[j], u)
		}
		if (i+1)%(looks/4) == 0 {
			t.Logf("after %v: %s; with faults %s", time.Since(begin).Round(time.Second), calm.tell(seen[0][i]), troubled.tell(seen[1][i]))
		}
	}
	stop()
	all.Wait()

	compare := func(what string, without, with float64, most bool) {
		share := with / without
		text := fmt.Sprintf("%s: %.4g without trouble, %.4g beside it: %.2f", what, without, with, share)
		if math.IsNaN(share) || most && share > 1+within || !most && share < 1-within {
			t.Error(text)
		} else {
			t.Log(text)
		}
	}
	// Compare the last quarter, when leaks are largest and one-time costs have passed.
	late := func(list []usage) (messages, memory float64) {
		first, last := list[looks-looks/4-1], list[looks-1]
		for _, u := range list[looks-looks/4:] {
			memory += u.memory / (looks / 4) / (neighbourNodes - 2) / (1 << 20)
		}
		return (last.messages - first.messages) / (last.committed - first.committed), memory
	}
	messages, memory := late(seen[0])
	messagesBeside, memoryBeside := late(seen[1])
	compare("unrelated transactions", float64(calm.committed.Load()), float64(troubled.committed.Load()), false)
	compare("cross-shard messages per transaction, at the end", messages, messagesBeside, true)
	compare("memory of a node at the end, MiB", memory, memoryBeside, true)
}

func newNeighbourhood(ctx context.Context, t *testing.T, trouble bool) *neighbourhood {
	t.Helper()
	dir := t.TempDir()
	c, err := serveproc.NewPlainCluster(build(t), dir, neighbourNodes, "--shards", fmt.Sprint(neighbourShards), "--election-timeout", "1500ms",
		"--max-open-transactions", "500") // which two transactions a second reach soon
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	n := &neighbourhood{Cluster: c, t: t, ahead: filepath.Join(dir, "ahead"), refusals: map[string]int{}}
	for i, p := range c.Nodes {
		env := []string{"GOMAXPROCS=1", "GOGC=100"} // ten nodes share the machine, and retained memory must be visible
		if i == 0 && trouble {
			env = append(env, "ASSENT_CLOCK_AHEAD="+n.ahead)
		}
		if err := p.Launch(env...); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	n.choose(ctx)
	service := httptest.NewServer(bench.NewParticipants())
	t.Cleanup(service.Close)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = silent.Close() })
	for shard := range uint32(neighbourShards) {
		n.register(ctx, serviceOf("live", shard), service.URL+"/assent")
		n.register(ctx, serviceOf("other", shard), service.URL+"/assent")
	}
	url := service.URL + "/assent"
	if trouble {
		url = "http://" + silent.Addr().String()
	}
	n.register(ctx, serviceOf("dead", n.others()[1]), url)
	n.caller = newCaller(c.URLs(), 4*time.Second)
	t.Cleanup(n.caller.client.CloseIdleConnections)
	return n
}

// serviceOf returns a service name whose keys belong to the given shard.
func serviceOf(name string, shard uint32) string {
	for i := 0; ; i++ {
		if text := fmt.Sprint(name, "-", i); txn.LockShard(text, "", 1, neighbourShards) == shard {
			return text
		}
	}
}

// choose picks two nodes whose loss costs one shard its quorum while most others keep theirs.
func (n *neighbourhood) choose(ctx context.Context) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var body []byte
	for ctx.Err() == nil {
		var view struct {
			Placement []struct{ Voters, Learners []string }
		}
		var err error
		if body, err = n.Nodes[0].Get(ctx, "/v1/cluster"); err == nil {
			err = json.Unmarshal(body, &view)
		}
		if err != nil {
			n.t.Fatal(err)
		}
		placed := len(view.Placement) == neighbourShards
		for shard, s := range view.Placement {
			placed = placed && len(s.Voters) == 3 && (shard == 0 || len(s.Learners) == 0) // every node replicates the registry's shard
		}
		for i, a := range n.Nodes[1:] { // the first one has the wrong clock
			for _, b := range n.Nodes[2+i:] {
				var lost []uint32
				for shard, s := range view.Placement {
					if votes := func(p *serveproc.Process) bool {
						return slices.ContainsFunc(s.Voters, func(id string) bool { return strings.HasPrefix(id, p.Name+"@") })
					}; votes(a) && votes(b) {
						lost = append(lost, uint32(shard))
					}
				}
				if placed && len(lost) == 1 && lost[0] != 0 {
					n.lost, n.stopped = lost[0], []*serveproc.Process{a, b}
					return
				}
			}
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	n.t.Fatal("no shard can be made unavailable on its own: ", string(body))
}

// others returns the shards that stay available.
func (n *neighbourhood) others() (list []uint32) {
	for shard := range uint32(neighbourShards) {
		if shard != n.lost {
			list = append(list, shard)
		}
	}
	return list
}

const neighbourClients = 12

// work starts the clients that the faults should not affect, and two that they do.
func (n *neighbourhood) work(ctx context.Context, all *sync.WaitGroup) {
	others := n.others()
	submit := func(ctx context.Context, client int, home uint32, timeout time.Duration, services ...string) (*outcome, error) {
		var ops []assent.Operation
		for _, service := range services {
			key := fmt.Sprintf("%s/%d-%d", service, client, rand.IntN(1000))
			ops = append(ops, assent.Operation{Service: service, Payload: 1, Locks: []assent.Lock{{Key: key}}})
		}
		at := client
		return n.caller.submit(ctx, &at, driver.NewID().WithHome(home, neighbourShards).String(), ops, timeout)
	}
	paced := func(pace time.Duration, f func()) {
		all.Go(func() {
			for next := time.Now(); ctx.Err() == nil; next = next.Add(pace) {
				select {
				case <-time.After(time.Until(next)):
					f()
				case <-ctx.Done():
				}
			}
		})
	}
	for client := range neighbourClients {
		home, beside := others[client%len(others)], others[(client/len(others)+client+1)%len(others)]
		paced(time.Second, func() {
			began := time.Now()
			o, err := submit(ctx, client, home, 10*time.Second, serviceOf("live", home), serviceOf("other", beside))
			switch {
			case ctx.Err() != nil:
			case err != nil:
				n.t.Error(err)
			case strings.HasPrefix(o.State, "commit"):
				n.committed.Add(1)
				n.mu.Lock()
				n.took = append(n.took, time.Since(began))
				n.mu.Unlock()
			default:
				n.mu.Lock()
				n.refusals[o.Abort.Reason]++
				n.mu.Unlock()
			}
		})
	}
	for i, service := range []string{serviceOf("dead", others[1]), serviceOf("live", n.lost)} {
		for range 4 {
			paced(2*time.Second, func() {
				short, cancel := context.WithTimeout(ctx, 3*time.Second)
				defer cancel()
				_, _ = submit(short, neighbourClients+i, others[0], time.Second, service, serviceOf("live", others[0])) // any outcome is fine
			})
		}
	}
}

// trouble periodically pauses the nodes, and skews and restores the clock.
func (n *neighbourhood) trouble(ctx context.Context, length time.Duration) {
	pause := func(d time.Duration) {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	clock := func(ahead time.Duration) {
		if err := os.WriteFile(n.ahead, []byte(ahead.String()), 0o600); err != nil {
			n.t.Error(err)
		}
	}
	every := min(length/4, 2*time.Minute)
	for began := time.Now(); ctx.Err() == nil; {
		if time.Since(began) < length*5/8 {
			clock(clockAhead)
		} else {
			clock(0)
		}
		pause(every * 3 / 4)
		n.awake.Lock()
		for _, p := range n.stopped {
			p.Pause()
		}
		pause(every / 4)
		for _, p := range n.stopped {
			p.Resume()
		}
		n.awake.Unlock()
	}
}

// usage sums the metrics of all nodes, because a message is counted by the leader that sent
// it.
func (n *neighbourhood) usage(ctx context.Context) (u usage, err error) {
	n.awake.Lock()
	defer n.awake.Unlock()
	u.committed = float64(n.committed.Load())
	for _, p := range n.Nodes {
		text, err := p.Get(ctx, "/metrics")
		if err != nil {
			return u, err
		}
		for line := range strings.Lines(string(text)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			var v float64
			_, _ = fmt.Sscan(value, &v)
			switch {
			case name == "process_resident_memory_bytes" && !slices.Contains(n.stopped, p):
				u.memory += v
			case strings.HasPrefix(name, "assent_shard_messages_total{") && name != fmt.Sprintf(`assent_shard_messages_total{to="%d"}`, n.lost):
				u.messages += v
			}
		}
	}
	return u, nil
}

func (n *neighbourhood) tell(u usage) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	took := slices.Sorted(slices.Values(n.took))
	if len(took) == 0 {
		return "nothing is committed"
	}
	return fmt.Sprintf("%d committed (p50 %v, p99 %v), refused %v, %.0f MiB, %.0f messages", len(took),
		took[len(took)/2].Round(100*time.Microsecond), took[len(took)*99/100].Round(100*time.Microsecond), n.refusals, u.memory/(1<<20), u.messages)
}

func (n *neighbourhood) register(ctx context.Context, name, url string) {
	n.t.Helper()
	must200(ctx, n.t, http.MethodPut, n.Nodes[0].URL+"/v1/services/"+name, fmt.Sprintf(`{"http":{"prepare":%[1]q,"commit":%[1]q,"rollback":%[1]q}}`, url))
}

package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// machine is an in-process member of a test cluster.
type machine struct {
	*node.Node // nil while stopped
	name, dir  string
	peer, http string // addresses, stable across restarts
	tells      string // overrides the address advertised to clients
}

func newMachine(t *testing.T, base, name string) *machine {
	m := &machine{name: name, dir: filepath.Join(base, name), peer: porttest.Address(t), http: porttest.Address(t)}
	t.Cleanup(func() {
		if err := m.kill(); err != nil {
			t.Error(err)
		}
	})
	return m
}

func (m *machine) url() string { return "http://" + m.http }

// start starts a node, which either forms a cluster with founders or joins an existing one.
func (m *machine) start(founders []*machine, join string) error {
	cfg := node.Config{
		Data: m.dir, Name: m.name, Founders: map[string]string{}, Join: join, HTTP: m.http, Peer: m.peer, AdvertiseHTTP: m.tells,
		Cluster: cluster.Config{LeaderTimeout: 2 * time.Second, StatusEvery: 50 * time.Millisecond, DownAfter: 500 * time.Millisecond, BalanceEvery: 50 * time.Millisecond},
		Log:     replog.Config{OnFatal: func(err error) { panic(err) }},
	}
	cfg.Cluster.FormerPeersWait = time.Millisecond
	if join == "" {
		cfg.Shards = 2
	}
	for _, f := range founders {
		cfg.Founders[f.name] = f.peer
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var err error
	if m.Node, err = node.New(ctx, cfg); err != nil {
		return err
	}
	return m.Open(ctx)
}

// kill stops a node without notifying its peers.
func (m *machine) kill() error {
	if m.Node == nil {
		return nil
	}
	m.Port.Close() // first, so that the peers see a crash
	err := m.Close()
	m.Node = nil
	return err
}

// leads reports whether a node runs and leads a shard.
func (m *machine) leads(shard uint32) bool {
	return m.Node != nil && m.Driver != nil && m.Driver.Shard(shard).Leading
}

// Clients configured with a single node return no errors while leaders are killed and that
// node is replaced.
func TestClientsSurviveLeaderFailures(t *testing.T) {
	base := t.TempDir()
	var members []*machine
	for i := range 3 {
		members = append(members, newMachine(t, base, fmt.Sprint("n", i+1)))
	}
	var all sync.WaitGroup
	for _, m := range members {
		all.Go(func() {
			if err := m.start(members, ""); err != nil {
				t.Error(m.name, err)
			}
		})
	}
	all.Wait()
	ready := func(want int) func() bool {
		return func() bool {
			for _, m := range members {
				if m.Node == nil {
					continue
				}
				v, err := m.Cluster(t.Context())
				unknown := func(m wire.Member) bool { return m.HTTP == "" } // to clients
				if err != nil || len(v.Members) != want || slices.ContainsFunc(v.Members, unknown) || !m.Health().Ready {
					return false
				}
			}
			return true
		}
	}
	testkit.Await(t, "a cluster of three", ready(3))
	const somebodys = "0197b0c4-8000-7000-8000-000000000001" // its home is shard 0
	testkit.Await(t, "forwarded responses name the leader", func() bool {
		leader := ""
		for _, m := range members {
			if m.leads(0) {
				leader = m.name
			}
		}
		for _, m := range members { // leaders may change meanwhile
			resp, err := http.Get(m.url() + "/v1/transactions/" + somebodys)
			if err != nil {
				return false
			}
			_ = resp.Body.Close()
			if from := resp.Header.Get(rest.ForwardedHeader); m.name != leader && from != leader || m.name == leader && from != "" {
				return false
			}
		}
		return leader != ""
	})
	for _, name := range []string{"bank-a", "bank-b"} {
		l, err := ledger.Open(base, name, 10, 1_000_000, nil)
		if err == nil {
			err = l.Serve(porttest.Address(t))
		}
		if err == nil {
			err = l.Register(t.Context(), "http://127.0.0.1:1,"+members[1].url())
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
	}

	c, err := assent.New(assent.Config{Endpoints: []string{members[0].url()}, Logger: debugLog()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const clients = 4
	var commits, worst atomic.Int64
	var stop atomic.Bool
	var done [clients]int
	for i := range clients {
		all.Go(func() {
			for !stop.Load() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				begin := time.Now()
				err := c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
					return transfer(ctx, tx, fmt.Sprintf("k%d/%d", i, done[i]), 1+i, 1+i, 1)
				})
				cancel()
				if err != nil {
					t.Errorf("client %d, transaction %d: %v", i, done[i], err)
					return
				}
				done[i]++
				commits.Add(1)
				for took := int64(time.Since(begin)); ; {
					if w := worst.Load(); took <= w || worst.CompareAndSwap(w, took) {
						break
					}
				}
			}
		})
	}
	goOn := func() {
		t.Helper()
		was := commits.Load()
		testkit.Await(t, "more transactions commit", func() bool { return commits.Load() >= was+20 || t.Failed() })
	}
	goOn()
	for i := range uint32(3) {
		var dead *machine
		testkit.Await(t, "a leader", func() bool {
			for _, m := range members {
				if m.leads(i % 2) {
					dead = m
				}
			}
			return dead != nil
		})
		if err := dead.kill(); err != nil {
			t.Error(err)
		}
		goOn()
		if err := dead.start(members, ""); err != nil {
			t.Fatal(err)
		}
		testkit.Await(t, "the killed node has rejoined", ready(3))
	}
	// The only node that was configured is replaced.
	fourth := newMachine(t, base, "n4")
	if err := fourth.start(nil, members[1].peer); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, func() error { // a leader may move meanwhile
		_, err := members[1].RemoveMember(t.Context(), "n1")
		if errors.Is(err, &reason.Error{Code: reason.UnknownMember}) {
			return nil // an attempt with an unknown outcome has removed the node
		}
		return err
	})
	gone := members[0]
	members = append(members[1:], fourth)
	testkit.Await(t, "the first node is removed", ready(3))
	if err := gone.kill(); err != nil {
		t.Error(err)
	}
	goOn()
	stop.Store(true)
	all.Wait()
	if t.Failed() {
		return
	}
	for i := range clients {
		a, b := balance(t, c, "bank-a", 1+i), balance(t, c, "bank-b", 1+i)
		if a != 1_000_000-done[i] || b != 1_000_000+done[i] {
			t.Errorf("client %d: %d commits, balances %d and %d", i, done[i], a, b)
		}
	}
	t.Logf("%d transactions, the longest took %v", commits.Load(), time.Duration(worst.Load()).Round(time.Millisecond))
}

// debugLog returns a logger that shows the client's debug output in verbose runs.
func debugLog() *slog.Logger {
	if !testing.Verbose() || !strings.Contains(os.Getenv("ASSENT_TEST_LOG"), "debug") {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// The last surviving node still reports findings.
func TestLastSurvivingNodeReportsFindings(t *testing.T) {
	base := t.TempDir()
	members := []*machine{newMachine(t, base, "n1"), newMachine(t, base, "n2"), newMachine(t, base, "n3")}
	var all sync.WaitGroup
	for _, m := range members {
		all.Go(func() {
			if err := m.start(members, ""); err != nil {
				t.Error(m.name, err)
			}
		})
	}
	all.Wait()
	defer http.DefaultClient.CloseIdleConnections()
	look := func() (list rest.FindingList) {
		status, body := testkit.Send(t.Context(), t, http.MethodGet, members[0].url()+"/v1/findings", "")
		if err := rest.DecodeResponse([]byte(body), &list); err != nil || status != http.StatusOK {
			t.Fatalf("%s: %v", body, err)
		}
		return list
	}
	testkit.Await(t, "a complete view", func() bool {
		list := look()
		return len(list.Missing) == 0 && !slices.ContainsFunc(list.Findings, func(f rest.Finding) bool { return f.Kind == "node_down" })
	})
	for i, cause := range []string{"Node n2 has been down for", "Shards 0 and 1 have no leader: n2 and n3 are down"} {
		if err := members[i+1].kill(); err != nil {
			t.Fatal(err)
		}
		testkit.Await(t, cause, func() bool {
			return slices.ContainsFunc(look().Findings, func(f rest.Finding) bool { return strings.HasPrefix(f.Cause, cause) })
		})
	}
}

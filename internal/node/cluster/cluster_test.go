package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/cluster/peer"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// machine is an in-process member of a test cluster.
type machine struct {
	*node.Node // nil while stopped
	t          *testing.T
	name       string
	dir        string
	peer       string // the address at which other nodes dial this node
	listen     string // its listen address if behind a proxy; defaults to peer
	told       int    // --replicas
	election   int    // timeout in ms; defaults to 500
	statusMs   int    // interval of statuses and of the balancer's rounds; defaults to 50
	dies       bool   // exits after the cluster forms, before opening its log
	names      func(context.Context, string) ([]string, error)
	full       atomic.Bool // simulates a full disk
	fatal      chan error  // receives the log's fatal error; if nil, none is expected
	deleted    bool        // the test has deleted its directory while it ran
	lacks      []string    // calls that its version does not support

	change   func(*node.Config) // may be nil
	registry *prometheus.Registry
}

type world struct {
	t       *testing.T
	base    string
	shards  uint32
	members []*machine
	ledgers []*ledger.Ledger
	calm    bool // see newCalmWorld
}

func newWorld(t *testing.T, shards uint32) *world {
	w := &world{t: t, shards: shards, base: t.TempDir()} // removed after the cleanups below have run
	t.Cleanup(func() {
		for _, l := range w.ledgers {
			_ = l.Close()
		}
		for _, m := range w.members {
			m.stop()
		}
	})
	return w
}

// newCalmWorld has nodes that send few heartbeats and statuses. Use it in parallel tests with three nodes or more.
// Under the race detector, three idle nodes of newWorld take half a core, so several such worlds starve each other on a
// busy machine. The balancer moves nothing while a leader or a status is missing, so their tests would time out.
func newCalmWorld(t *testing.T, shards uint32) *world {
	w := newWorld(t, shards)
	w.calm = true
	return w
}

func (w *world) add(name string) *machine {
	w.t.Helper()
	peer, err := freeport.Address() // reserved, so that no connection takes it while the node is down
	if err != nil {
		w.t.Fatal(err)
	}
	m := &machine{t: w.t, name: name, dir: filepath.Join(w.base, name), peer: peer}
	if w.calm {
		m.election, m.statusMs = 2000, 250
	}
	w.members = append(w.members, m)
	return m
}

// start starts a node, which either forms a cluster with founders or joins an existing one.
func (m *machine) start(shards uint32, founders []*machine, join string) error {
	election, interval := cmp.Or(m.election, 500), time.Duration(cmp.Or(m.statusMs, 50))*time.Millisecond
	cfg := node.Config{
		Data: m.dir, Name: m.name, Shards: shards, Join: join, Founders: map[string]string{},
		Peer: cmp.Or(m.listen, m.peer), AdvertisePeer: m.peer, AdvertiseHTTP: "http://" + m.name, UnhandledCalls: m.lacks,
		Cluster: cluster.Config{
			Replicas: m.told, LeaderTimeout: 2 * time.Second, DownAfter: time.Duration(election) * time.Millisecond,
			StatusEvery: interval, BalanceEvery: interval, FormerPeersWait: time.Millisecond,
		},
		Port: peer.Config{Lookup: m.names},
		Node: driver.Config{LowSpace: m.full.Load},
		Log:  replog.Config{ElectionTimeoutMs: election, OnFatal: m.onFatal},
	}
	m.registry = prometheus.NewRegistry()
	if cfg.Registry = m.registry; m.change != nil {
		m.change(&cfg)
	}
	for _, f := range founders {
		cfg.Founders[f.name] = f.peer
	}
	if testing.Verbose() && cfg.Logger == nil {
		cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("at", m.name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	var err error
	if m.Node, err = node.New(ctx, cfg); err != nil {
		return err
	}
	if m.dies {
		_, err = m.Bootstrap(ctx)
	} else {
		err = m.Open(ctx)
	}
	if err != nil || m.dies {
		m.stop()
	}
	return err
}

func (m *machine) onFatal(err error) {
	if m.fatal == nil {
		m.t.Error(m.name, err)
		return
	}
	m.fatal <- err
}

// stop stops a node without notifying its peers.
func (m *machine) stop() {
	if m.Node == nil {
		return
	}
	m.Port.Close() // first, so that the peers see a crash
	if err := m.Close(); err != nil && m.fatal == nil && !m.deleted {
		m.t.Error(m.name, err)
	}
	m.Node = nil
}

// leads reports whether a node runs and leads a shard.
func (m *machine) leads(shard uint32) bool {
	return m.Node != nil && m.Driver != nil && m.Driver.Shard(shard).Leading
}

// found starts founders together.
func (w *world) found(names ...string) {
	w.t.Helper()
	for _, name := range names {
		w.add(name)
	}
	w.startAll()
}

// startAll starts all members as founders.
func (w *world) startAll() {
	w.t.Helper()
	w.openAll()
	w.awaitAllReady()
}

// openAll is startAll without the wait for leaders.
func (w *world) openAll() {
	w.t.Helper()
	var all sync.WaitGroup
	for _, m := range w.members {
		all.Go(func() {
			if err := m.start(w.shards, w.members, ""); err != nil {
				w.t.Error(m.name, err)
			}
		})
	}
	all.Wait()
}

func (w *world) awaitAllReady() {
	w.t.Helper()
	w.await("all are ready", func() bool {
		for _, m := range w.members {
			if v, err := m.Cluster(w.t.Context()); err != nil || len(v.Members) != len(w.members) || !m.Health().Ready {
				return false
			}
		}
		return true
	})
}

func (w *world) await(what string, ok func() bool) {
	w.t.Helper()
	var poller testkit.Poller
	if w.calm {
		poller.Interval = 50 * time.Millisecond // a check can cost more than the nodes' own work
	}
	if poller.Poll(ok) {
		return
	}
	for _, m := range w.members {
		if m.Node != nil {
			v, err := m.Cluster(context.Background())
			w.t.Logf("%s: %+v, %+v, %v", m.name, m.Health(), v, err)
		}
	}
	w.t.Fatal("timed out waiting for: ", what)
}

// leader returns a shard's leader, as reported by a running member.
func (w *world) leader(shard uint32) *machine {
	w.t.Helper()
	var found *machine
	w.await(fmt.Sprintf("a leader of shard %d", shard), func() bool {
		for _, m := range w.members {
			if m.leads(shard) {
				found = m
				return true
			}
		}
		return false
	})
	return found
}

func (w *world) other(than *machine) *machine {
	for _, m := range w.members {
		if m != than && m.Node != nil {
			return m
		}
	}
	w.t.Fatal("there is no other node")
	return nil
}

// serve starts ledgers and registers them through the given node.
func (w *world) serve(at *machine, names ...string) {
	w.t.Helper()
	for _, name := range names {
		l, err := ledger.Open(w.base, name, 20, 100, nil)
		if err == nil {
			err = l.Serve(porttest.Address(w.t))
		}
		if err != nil {
			w.t.Fatal(err)
		}
		w.ledgers = append(w.ledgers, l)
		base := l.URL() + "/assent"
		spec := wire.ServiceSpec{
			Name: name, PrepareURL: base + "/prepare", CommitURL: base + "/commit", RollbackURL: base + "/rollback", StatusURL: base + "/status", ExecuteURL: base + "/execute", Capabilities: []string{"one_phase", "read_only", "list_in_doubt", "tombstone"},
		}
		w.await("the registration of "+name, func() bool { // a stall of the machine can start an election
			_, err = at.PutService(w.t.Context(), spec)
			return code(err) != reason.NotReady && code(err) != reason.OutcomeUnknown
		})
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

func transfer(id string, from, to int, amount int) wire.Submission {
	op := func(service string, account, amount int) wire.Operation {
		return wire.Operation{
			Service: service, Payload: fmt.Appendf(nil, `{"transfer":%q,"account":%d,"amount":%d}`, id, account, amount),
			Locks: []wire.DeclaredLock{{Key: fmt.Sprintf("accounts/%d", account)}},
		}
	}
	return wire.Submission{ID: id, Operations: []wire.Operation{op("bank-a", from, -amount), op("bank-b", to, amount)}, Wait: wire.WaitCompleted}
}

func (w *world) submit(at *machine, s wire.Submission) {
	w.t.Helper()
	got, err := repeated(w.t, func(ctx context.Context) (wire.Transaction, error) { return at.Submit(ctx, s) })
	if err != nil || got.State != "committed" {
		w.t.Fatalf("at %s: %+v, abort %+v, %v", at.name, got, got.Abort, err)
	}
}

// repeated retries a request, as a client would, if the node timed out waiting for a leader or
// lost it. Elections can be slow on a busy machine.
func repeated[A any](t *testing.T, request func(context.Context) (A, error)) (A, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for {
		answer, err := request(ctx)
		if c := code(err); c != reason.NotReady && c != reason.OutcomeUnknown || ctx.Err() != nil {
			return answer, err
		}
	}
}

// removeMember removes the named node through the given machine, and retries as a client would.
func removeMember(t *testing.T, at *machine, name string) error {
	t.Helper()
	unknown := false
	_, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) {
		v, err := at.RemoveMember(ctx, name)
		if unknown && code(err) == reason.UnknownMember { // an earlier attempt removed it
			return v, nil
		}
		unknown = unknown || code(err) == reason.OutcomeUnknown
		return v, err
	})
	return err
}

func code(err error) reason.Code {
	if refused, ok := errors.AsType[*reason.Error](err); ok {
		return refused.Code
	}
	return ""
}

func TestEveryNodeServesRequestsForAllShards(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	w.serve(w.members[1], "bank-a", "bank-b")
	for i, m := range w.members {
		for range 4 { // random ids spread the transactions over both shards
			w.submit(m, transfer(driver.NewID().String(), 1+i, 2+i, 1))
		}
		list, err := m.Transactions(t.Context(), wire.ListQuery{})
		if err != nil || len(list.Transactions) != 4*(i+1) {
			t.Errorf("%s lists %d, %v", m.name, len(list.Transactions), err)
		}
		services, err := m.Services(t.Context())
		if err != nil || len(services) != 2 {
			t.Errorf("%s: services = %v, %v; want two", m.name, services, err)
		}
		if _, err := m.Service(t.Context(), "none"); code(err) != reason.NotFound {
			t.Error(err)
		}
		if _, err := m.Submit(t.Context(), wire.Submission{Operations: []wire.Operation{{Service: "none", Payload: []byte("1")}}}); code(err) != reason.UnknownService {
			t.Error(err)
		}
		if _, err := m.Transaction(t.Context(), driver.NewID().String()); code(err) != reason.NotFound {
			t.Error(err)
		}
		if _, err := m.Locks(t.Context(), wire.LockQuery{}); err != nil {
			t.Error(err)
		}
		if _, err := m.Deadlocks(t.Context()); err != nil {
			t.Error(err)
		}
	}
	w.await("every node sees the full member table", func() bool {
		for _, m := range w.members {
			v, err := m.Cluster(t.Context())
			if err != nil || len(v.Members) != 3 || len(v.Shards) != 2 || v.Shards[0].Leader == "" || len(v.Shards[1].Voters) != 3 {
				return false
			}
			for _, o := range v.Members {
				if o.State != "up" || o.Peer == "" {
					return false
				}
			}
		}
		return true
	})
}

// When a leader dies, its transactions continue under the next leader. Waiting callers get
// their responses, and nothing aborts.
func TestTransactionsSurviveLeaderFailure(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	for range 3 {
		dead := w.leader(0)
		at := w.other(dead)
		held, err := at.Begin(t.Context(), wire.BeginRequest{Timeout: time.Minute, IdleTimeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		read := wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: wire.Operation{Service: "bank-a", Payload: []byte(`{"op":"read","account":1}`), Locks: []wire.DeclaredLock{{Key: "accounts/1"}}}, Now: true}}}
		if _, err := at.Enlist(t.Context(), held.ID, read); err != nil {
			t.Fatal(err)
		}
		w.await("later transactions are younger", func() bool { return time.Since(held.Age) > time.Millisecond })
		// A younger transaction waits for the lock, through a node that will not become the
		// leader.
		waiter := make(chan error, 1)
		s := transfer(driver.NewID().String(), 1, 2, 1)
		s.Timeout = time.Minute
		go func() {
			got, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Submit(ctx, s) })
			if err == nil && got.State != "committed" {
				err = fmt.Errorf("%+v", got)
			}
			waiter <- err
		}()
		w.await("the younger transaction waits", func() bool {
			got, err := at.Transaction(t.Context(), s.ID)
			return err == nil && got.WaitsFor != nil
		})
		dead.stop()
		// The new leader has both the step and the lock.
		again, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Enlist(ctx, held.ID, read) })
		if err != nil || again.Abort != nil || len(again.StepResults) != 1 {
			t.Fatalf("retried step = %+v, %v; want one result and no abort", again, err)
		}
		select {
		case err := <-waiter:
			t.Fatal("the younger transaction did not wait: ", err)
		default:
		}
		commit := func(ctx context.Context) (wire.Transaction, error) { return at.Commit(ctx, held.ID, wire.WaitDecided) }
		if done, err := repeated(t, commit); err != nil || done.Abort != nil {
			t.Fatalf("commit = %+v, abort = %+v, %v; want no abort", done, done.Abort, err)
		}
		if err := <-waiter; err != nil {
			t.Fatal(err)
		}
		if err := dead.start(w.shards, nil, ""); err != nil {
			t.Fatal(err)
		}
		w.await("the restarted node is ready", func() bool { return dead.Health().Ready })
	}
}

// A node without a quorum rejects requests and names the last leader that it knew.
func TestMinorityRejectsRequests(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	left := w.leader(0)
	for _, m := range w.members {
		if m != left {
			m.stop()
		}
	}
	const patience = 20 * time.Second // per request, excluding the waits between them
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	s := transfer(driver.NewID().String(), 1, 2, 1)
	_, err := left.Submit(ctx, s)
	if c := code(err); c != reason.NotReady && c != reason.OutcomeUnknown {
		t.Fatal(err)
	}
	if ctx.Err() != nil {
		t.Error("the submission hung")
	}
	w.await("the node becomes unready", func() bool { return !left.Health().Ready })
	ctx, cancel = context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := left.Transaction(ctx, driver.NewID().String()); code(err) != reason.NotReady {
		t.Error(err)
	}
	if ctx.Err() != nil {
		t.Error("the query hung")
	}
	for _, m := range w.members {
		if m != left {
			if err := m.start(w.shards, w.members, ""); err != nil {
				t.Fatal(err)
			}
			break
		}
	}
	w.submit(left, s) // applied once, whatever happened to the first attempt
}

// A single node with data grows into a cluster of three, and is then removed.
func TestGrowFromOneNode(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1")
	first := w.members[0]
	w.serve(first, "bank-a", "bank-b")
	w.submit(first, transfer(driver.NewID().String(), 1, 2, 5))
	for _, name := range []string{"n2", "n3"} {
		if err := w.add(name).start(0, nil, first.peer); err != nil {
			t.Fatal(err)
		}
	}
	voters := func(at *machine) (n []int) {
		v, err := at.Cluster(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range v.Shards {
			n = append(n, len(s.Voters))
		}
		return n
	}
	last := w.members[2]
	w.await("three voters of each shard", func() bool { return fmt.Sprint(voters(last)) == "[3 3]" && last.Health().Ready })
	w.submit(last, transfer(driver.NewID().String(), 3, 4, 5))
	list, err := last.Transactions(t.Context(), wire.ListQuery{})
	if err != nil || len(list.Transactions) != 2 {
		t.Fatal(list, err)
	}
	// Once a fourth node has joined, the first can leave.
	fourth := w.add("n4")
	if err := fourth.start(0, nil, last.peer); err != nil {
		t.Fatal(err)
	}
	if err := removeMember(t, last, "n1"); err != nil {
		t.Fatal(err)
	}
	w.await("the first node is removed", func() bool {
		v, err := last.Cluster(t.Context())
		return err == nil && len(v.Members) == 3 && fmt.Sprint(voters(last)) == "[3 3]"
	})
	first.stop()
	w.submit(fourth, transfer(driver.NewID().String(), 5, 6, 5))
	if _, err := last.RemoveMember(t.Context(), "n1"); code(err) != reason.UnknownMember {
		t.Error(err)
	}
}

func TestShutdownTransfersLeadership(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	leaving := w.leader(0)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	leaving.Leave(ctx)
	if ctx.Err() != nil || leaving.leads(0) && leaving.Log.Group(0).Leader() != "" && strings.HasPrefix(leaving.Log.Group(0).Leader(), leaving.name) {
		t.Error("the departing node is still the leader")
	}
	w.submit(leaving, transfer(driver.NewID().String(), 1, 2, 1)) // late requests are forwarded
}

// A leader whose disk is nearly full transfers leadership, so that new transactions still
// succeed.
func TestFullDiskTransfersLeadership(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	full := w.leader(0)
	full.full.Store(true)
	w.await("another node leads", func() bool {
		for _, m := range w.members {
			if m != full && m.leads(0) {
				return !full.leads(0) // the full node rejects new work until it has learned of the new leader
			}
		}
		return false
	})
	w.submit(full, transfer(driver.NewID().String(), 1, 2, 1))
}

func TestRequestsFailBeforeLogIsOpen(t *testing.T) {
	c := cluster.New(cluster.Config{})
	defer c.Close()
	ctx := t.Context()
	for name, ask := range map[string]func() error{
		"transactions": func() error { _, err := c.Transactions(ctx, wire.ListQuery{}); return err },
		"transaction":  func() error { _, err := c.Transaction(ctx, driver.NewID().String()); return err },
		"locks":        func() error { _, err := c.Locks(ctx, wire.LockQuery{}); return err },
		"deadlocks":    func() error { _, err := c.Deadlocks(ctx); return err },
		"services":     func() error { _, err := c.Services(ctx); return err },
		"service":      func() error { _, err := c.Service(ctx, "a"); return err },
		"cluster":      func() error { _, err := c.Cluster(ctx); return err },
		"remove":       func() error { _, err := c.RemoveMember(ctx, "n1"); return err },
		"drain":        func() error { _, err := c.DrainMember(ctx, "n1", true); return err },
		"transfer":     func() error { _, err := c.TransferShard(ctx, 0, ""); return err },
		"submit":       func() error { _, err := c.Submit(ctx, wire.Submission{}); return err },
	} {
		if err := ask(); code(err) != reason.NotReady {
			t.Errorf("%s: error = %v, want NOT_READY", name, err)
		}
	}
}

// A leadership transfer returns only after the node that received it knows the new leader.
func TestTransferResponseShowsNewLeader(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	for _, asked := range w.members {
		var to *machine
		v, err := repeated(t, func(ctx context.Context) (wire.Cluster, error) { // rejected until the target is known to be up, for example
			to = w.other(w.leader(0))
			return asked.TransferShard(ctx, 0, to.name)
		})
		if err != nil {
			t.Fatal(err)
		}
		if s := v.Shards[0]; !strings.HasPrefix(s.Leader, to.name+"@") || s.Term == 0 {
			t.Errorf("transfer through %s to %s: %+v", asked.name, to.name, s)
		}
		w.await("the target leads", func() bool { return to.leads(0) })
	}
}

// Leadership is not transferred to a node that is down, and the shard stays available.
func TestTransferToDeadNodeIsRejected(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	leader := w.leader(0)
	i := slices.IndexFunc(w.members, func(m *machine) bool { return m != leader })
	dead := w.members[i]
	dead.stop()
	w.members = slices.Delete(w.members, i, i+1)
	w.await("the node is seen as down", func() bool {
		v, err := leader.Cluster(t.Context())
		return err == nil && slices.ContainsFunc(v.Members, func(m wire.Member) bool { return m.Name == dead.name && m.State == "down" })
	})
	for range 3 {
		if _, err := leader.TransferShard(t.Context(), 0, dead.name); code(err) != reason.NotReady {
			t.Errorf("error = %v, want NOT_READY", err)
		}
	}
	w.serve(leader, "bank-a", "bank-b")
	w.submit(leader, transfer(driver.NewID().String(), 1, 2, 1))
}

// For a while after a leader has stopped, its peers' statuses still say that it leads.
func TestTransferToALeaderThatHasJustStoppedIsRejected(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	leader := w.leader(0)
	asked := w.other(leader)
	request := func(ctx context.Context) (wire.Cluster, error) { return asked.TransferShard(ctx, 0, leader.name) }
	if _, err := repeated(t, request); err != nil {
		t.Fatalf("a transfer to the running leader: %v", err)
	}
	leader.Port.Close() // a full stop would give the peers time to notice
	if _, err := request(t.Context()); err == nil {
		t.Error("a transfer to the stopped leader was accepted")
	}
}

// A node without a quorum names the last leader that it knew.
func TestNodeWithoutQuorumNamesTheLastLeader(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	for _, m := range w.members {
		w.await("the node knows its peers' addresses", func() bool {
			v, err := m.Cluster(t.Context())
			unknown := func(m wire.Member) bool { return m.HTTP == "" }
			return err == nil && !slices.ContainsFunc(v.Members, unknown)
		})
	}
	// Stop the leader last, so that there is a quorum until then.
	w.other(w.leader(0)).stop()
	var leader, left *machine
	w.await("the node knows the leader", func() bool { // the leader may have changed
		leader = w.leader(0)
		left = w.other(leader)
		h := left.Health()
		return h.Ready && h.Shards[0].Leader == leader.name
	})
	leader.stop()
	w.await("the hint", func() bool {
		_, err := left.Transaction(t.Context(), driver.NewID().String())
		var refused *reason.Error
		return errors.As(err, &refused) && refused.Code == reason.NotReady && refused.RetryAfterMs > 0 && refused.Details["leader"] == leader.name &&
			refused.Details["leader_http"] == "http://"+leader.name
	})
}

// A node reports its own removal, whether it was running or down at the time.
func TestNodeReportsItsRemoval(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	gone, at := w.members[2], w.members[0]
	if err := removeMember(t, at, "n3"); err != nil {
		t.Fatal(err)
	}
	reportsRemoval := func() bool { h := gone.Health(); return !h.Ready && strings.Contains(h.Message, "was removed") }
	w.await("the node reports its removal", reportsRemoval)
	if up, down := gone.CountMembers(); up+down > 0 { // an outdated count would raise AssentNodeDown
		t.Errorf("the removed node counts %d members as up and %d as down, want none", up, down)
	}
	// A caller that waits for the removal may be polling the removed node.
	w.await("it no longer lists itself", func() bool {
		v, err := gone.Cluster(t.Context())
		return err == nil && !slices.ContainsFunc(v.Members, func(m wire.Member) bool { return m.Name == "n3" })
	})
	gone.stop()
	if err := gone.start(1, nil, ""); err != nil {
		t.Fatal(err)
	}
	w.await("the node reports its removal again", reportsRemoval)
}

// Concurrent removals through different nodes are serialized, so that one member always
// remains. A pending removal can be canceled.
func TestConcurrentRemovalsLeaveOneMember(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	var all sync.WaitGroup
	var refused atomic.Int32
	var stays atomic.Pointer[machine]
	for _, m := range w.members {
		all.Go(func() {
			err := removeMember(t, m, m.name)
			if code(err) == reason.MemberInUse {
				refused.Add(1)
				stays.Store(m)
			} else if err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if refused.Load() != 1 {
		t.Fatalf("%d of three removals were rejected, want 1", refused.Load())
	}
	leaving := func(at *machine) (list []string) {
		v, err := at.Cluster(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range v.Members {
			if m.Leaving {
				list = append(list, m.Name)
			}
		}
		return list
	}
	at := stays.Load()
	for _, name := range leaving(at) { // a node that has already left is unknown
		takeBack := func(ctx context.Context) (wire.Cluster, error) { return at.DrainMember(ctx, name, false) }
		if _, err := repeated(t, takeBack); err != nil && code(err) != reason.UnknownMember {
			t.Error(err)
		}
	}
	w.await("no member is leaving", func() bool { return len(leaving(at)) == 0 })
}

func TestFoundersWithLostDataOrWrongNamesAreRejected(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	// A founder that has lost its data directory cannot resume its old identity.
	lost := w.members[0]
	lost.stop()
	lost.dir = filepath.Join(w.base, "new")
	if err := lost.start(1, w.members, ""); !errors.Is(err, cluster.ErrNotAMember) {
		t.Error(err)
	}
	if err := lost.start(1, nil, w.members[1].peer); code(err) != reason.MemberInUse {
		t.Error(err)
	}
	at := w.members[1]
	if err := removeMember(t, at, "n1"); err != nil {
		t.Fatal(err)
	}
	w.await("the lost one is forgotten", func() bool {
		v, err := at.Cluster(t.Context())
		return err == nil && len(v.Members) == 2
	})
	if err := lost.start(1, nil, at.peer); err != nil {
		t.Fatal(err)
	}
	w.await("the node has rejoined", func() bool { return lost.Health().Ready })
	// A founder's address leads to a node with a different name.
	other := w.add("n9")
	if err := other.start(1, []*machine{other, {name: "x", peer: at.peer}}, ""); err == nil || !strings.Contains(err.Error(), `is "n2", not "x"`) {
		t.Error(err)
	}
}

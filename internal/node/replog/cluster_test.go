package replog

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// wires is an in-memory network between the logs of a test's nodes. A cut node is partitioned
// in both directions.
type wires struct {
	mu        sync.Mutex
	listeners map[string]*pipeListener // by member and shard
	cut       map[string]bool
	conns     map[net.Conn][2]string
}

type pipeListener struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Addr returns the same address on every node, as with `--peer :7072` on each host.
func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6zero, Port: 7072} }

type wiredNode struct {
	*wires
	member string
}

func wireKey(member string, shard uint32) string { return fmt.Sprint(member, "/", shard) }

func (n wiredNode) Listener(shard uint32) net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
	n.listeners[wireKey(n.member, shard)] = l
	return l
}

func (n wiredNode) Dial(member string, shard uint32, timeout time.Duration) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[wireKey(member, shard)]
	cut := n.cut[member] || n.cut[n.member]
	n.mu.Unlock()
	if l == nil || cut {
		return nil, errors.New("unreachable")
	}
	here, there := net.Pipe()
	select {
	case l.conns <- there:
	case <-l.done:
		return nil, net.ErrClosed
	case <-time.After(timeout):
		return nil, errors.New("timed out")
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[here], n.conns[there] = [2]string{member, n.member}, [2]string{member, n.member}
	return here, nil
}

// isolate cuts a member off, or brings it back.
func (w *wires) isolate(member string, off bool) {
	w.mu.Lock()
	w.cut[member] = off
	w.mu.Unlock()
	if off {
		w.disconnect(member)
	}
}

// disconnect closes a member's connections.
func (w *wires) disconnect(member string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c, ends := range w.conns {
		if ends[0] == member || ends[1] == member {
			_ = c.Close()
			delete(w.conns, c)
		}
	}
}

// testNode is a node of a testCluster. Nodes are stopped when the test ends.
type testNode struct {
	id  string
	dir string
	rec *recorder
	log *Log
}

func (n *testNode) group() Group { return n.log.Group(0) }

type testCluster struct {
	t     *testing.T
	wires *wires
	nodes []*testNode
}

// patient sets an election timeout that outlasts the stalls of a slow machine.
func patient(cfg *Config) { cfg.ElectionTimeoutMs = 3000 }

// newTestCluster starts a cluster of founders.
func newTestCluster(t *testing.T, size int, with ...func(*Config)) *testCluster {
	c := &testCluster{t: t, wires: &wires{listeners: map[string]*pipeListener{}, cut: map[string]bool{}, conns: map[net.Conn][2]string{}}}
	var founders []string
	for i := range size {
		founders = append(founders, c.newNode(fmt.Sprintf("n%d", i+1)).id)
	}
	for _, n := range c.nodes {
		c.start(n, func(cfg *Config) {
			cfg.Founders, cfg.Replicas = founders, 3
			for _, edit := range with {
				edit(cfg)
			}
		})
	}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			if n.log != nil {
				c.stop(n)
			}
		}
	})
	return c
}

func (c *testCluster) newNode(name string) *testNode {
	n := &testNode{dir: c.t.TempDir()}
	id, err := EnsureIdentity(n.dir, name)
	if err != nil {
		c.t.Fatal(err)
	}
	if again, err := EnsureIdentity(n.dir, name); err != nil || again.Member != id.Member {
		c.t.Fatal(again, err)
	}
	n.id = id.Member
	c.nodes = append(c.nodes, n)
	return n
}

const testCluster16 = "00112233445566778899aabbccddeeff"

func (c *testCluster) start(n *testNode, with func(*Config)) {
	c.t.Helper()
	n.rec = newRecorder()
	cfg := Config{
		Dir: n.dir, NodeID: n.id[:2], ClusterID: testCluster16, Machines: []Machine{n.rec}, Peers: wiredNode{c.wires, n.id},
		ElectionTimeoutMs: 300, TrailingEntries: 4, SnapshotAfterEntries: 20,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)), OnFatal: func(err error) { c.t.Error(n.id, err) },
		skipWitnesses: true,
	}
	if with != nil {
		with(&cfg)
	}
	var err error
	if n.log, err = Open(cfg); err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) stop(n *testNode) {
	c.t.Helper()
	if err := n.log.Close(); err != nil {
		c.t.Fatal(err)
	}
	n.log = nil
	c.wires.disconnect(n.id)
}

// leader waits for a leader among the nodes that run and are not cut off.
func (c *testCluster) leader() *testNode {
	c.t.Helper()
	var found *testNode
	testkit.Await(c.t, "a leader", func() bool {
		for _, n := range c.nodes {
			if n.log != nil && !c.isCut(n) && n.group().Leader() == n.id && n.log.groups[0].currentLeadership().Leading {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

func (c *testCluster) isCut(n *testNode) bool {
	c.wires.mu.Lock()
	defer c.wires.mu.Unlock()
	return c.wires.cut[n.id]
}

// append proposes data to the current leader, retrying until it is acknowledged.
func (c *testCluster) append(data string) {
	c.t.Helper()
	testkit.Await(c.t, "append "+data, func() bool {
		done := make(chan error, 1)
		c.leader().group().Propose([]byte(data), func(err error) { done <- err })
		return <-done == nil
	})
}

// settled waits until the nodes have applied all of want. A proposal that was retried after an
// unknown outcome may appear twice.
func (c *testCluster) settled(want []string, nodes ...*testNode) {
	c.t.Helper()
	for _, n := range nodes {
		testkit.Await(c.t, fmt.Sprintf("%s has the stream of %d", n.id, len(want)), func() bool {
			return slices.Equal(slices.Compact(slices.Clone(n.rec.stream())), want)
		})
	}
}

func TestReplicationSurvivesFailoverAndRestarts(t *testing.T) {
	c := newTestCluster(t, 3)
	var want []string
	add := func(n int) {
		for range n {
			want = append(want, fmt.Sprint("entry ", len(want)))
			c.append(want[len(want)-1])
		}
	}
	add(5)
	c.settled(want, c.nodes...)

	// The others continue without the leader, which later catches up from a snapshot.
	old := c.leader()
	c.wires.isolate(old.id, true)
	add(60)
	if c.leader() == old {
		t.Fatal("the leader did not change")
	}
	c.wires.isolate(old.id, false)
	c.settled(want, c.nodes...)
	testkit.Await(c.t, "a snapshot on the old leader", func() bool { return old.group().Stats().SnapshotIndex > 0 })
	if id := old.log.Identity().Member; id != old.id {
		t.Error(id)
	}

	// Restart each node from its own data.
	for _, n := range c.nodes {
		c.stop(n)
		add(3)
		c.start(n, nil)
		c.settled(want, n)
	}
	lead := c.leader()
	to := c.nodes[(slices.Index(c.nodes, lead)+1)%3]
	testkit.Await(c.t, "the transfer", func() bool { // a node that has just lost leadership may reject the transfer
		if now := c.leader(); now != to {
			_ = now.group().Transfer(to.id)
			return false
		}
		return true
	})
	if err := lead.group().Promote("x@1"); !errors.Is(err, ErrNotAppended) {
		t.Error(err)
	}
	add(1)
	c.settled(want, c.nodes...)
}

func TestTransfersToDeadVoterDoNotStallGroup(t *testing.T) {
	c := newTestCluster(t, 3, patient)
	c.append("a")
	lead := c.leader()
	dead := c.nodes[(slices.Index(c.nodes, lead)+1)%3]
	c.stop(dead)
	for try := range 3 {
		err := lead.group().Transfer(dead.id)
		if !errors.Is(err, ErrNotTaken) || try > 0 != strings.Contains(err.Error(), "a recent transfer") {
			t.Error(try, err)
		}
	}
	c.append("b")
	if c.leader() != lead {
		t.Error("the leader changed")
	}
}

// A single node grows to three without losing data, and is then replaced.
func TestGrowAndReplaceNode(t *testing.T) {
	c := newTestCluster(t, 1)
	var want []string
	add := func(n int) {
		for range n {
			want = append(want, fmt.Sprint("entry ", len(want)))
			c.append(want[len(want)-1])
		}
	}
	add(50)
	for _, name := range []string{"n2", "n3", "n4"} {
		n := c.newNode(name)
		c.start(n, func(cfg *Config) {
			cfg.Join = true
			patient(cfg)
		})
		if m := n.group().Members(); m != nil {
			t.Fatal(m)
		}
		testkit.Await(c.t, name+" learns", func() bool { return c.leader().group().AddLearner(n.id) == nil })
		c.settled(want, n)
		testkit.Await(c.t, name+" votes", func() bool { return c.leader().group().Promote(n.id) == nil })
		add(3)
	}
	first := c.nodes[0]
	testkit.Await(c.t, "the first is removed", func() bool {
		lead := c.leader()
		if lead == first {
			_ = lead.group().Transfer(c.nodes[1].id) // retried if rejected
			return false
		}
		return lead.group().Remove(first.id) == nil
	})
	testkit.Await(c.t, "three voters", func() bool { return len(c.leader().group().Members()) == 3 })
	c.stop(first)
	add(5)
	c.settled(want, c.nodes[1:]...)
	// The removed node can restart without disrupting the cluster, despite its much shorter
	// election timeout.
	c.start(first, nil)
	lead, term := c.leader(), c.leader().log.groups[0].raft.CurrentTerm()
	for begin := time.Now(); time.Since(begin) < time.Second; {
		add(10)
	}
	if now := c.leader(); now != lead || now.log.groups[0].raft.CurrentTerm() != term {
		t.Error("a removed node disturbs the cluster")
	}
}

// A node that has lost its directory gets a new member id, and so cannot vote.
func TestNodeThatLostItsDirectoryCannotVote(t *testing.T) {
	c := newTestCluster(t, 3)
	c.append("x")
	lost := c.nodes[0]
	c.stop(lost)
	n := c.newNode("n1")
	if n.id == lost.id {
		t.Fatal("the node kept its member id")
	}
	c.start(n, func(cfg *Config) { cfg.Join = true })
	c.stop(c.nodes[1])
	// Only one of the three voters is left. The node with the new directory must not count towards a majority.
	done := make(chan error, 1)
	c.nodes[2].group().Propose([]byte("y"), func(err error) { done <- err })
	select {
	case err := <-done:
		if err == nil {
			t.Fatal("a node that was never admitted counted toward the quorum")
		}
	case <-time.After(time.Second):
	}
}

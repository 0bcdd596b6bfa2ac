//go:build integration

package overload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// cluster is a world with several nodes, each with its own call queue. world.driver is the first leader of shard 0.
type cluster struct {
	*world
	driver.Peers // nil: cluster defines only the calls that these tests cause
	nodes        []*node
	logs         []*sharedLog
	oneWay       atomic.Int64 // the delay of a request for turns, and of its response
	noLender     atomic.Bool  // requests for turns get no response
}

// node implements driver.Log, and queue.Transport through its world.
type node struct {
	*world
	driver   *driver.Driver
	replicas []*replica
}

func (n *node) Group(shard uint32) replog.Group { return n.replicas[shard] }
func (n *node) Close()                          {} // the world's services outlive a node

// sharedLog is the log of a shard, which every node applies at once.
type sharedLog struct {
	leader      atomic.Pointer[node]
	appending   chan struct{} // a lock that guards the fields below
	term, index uint64
	machines    []replog.Machine
}

type replica struct {
	replog.Group
	node       *node
	log        *sharedLog
	leadership chan replog.Leadership
}

func (*replica) Stats() replog.Stats { return replog.Stats{} }

func (r *replica) Leadership() <-chan replog.Leadership { return r.leadership }
func (r *replica) RoundTrip() time.Duration             { return 0 }

func (r *replica) Propose(data []byte, done func(error)) {
	time.Sleep(time.Millisecond)
	l := r.log
	l.appending <- struct{}{}
	defer func() { <-l.appending }()
	if l.leader.Load() != r.node {
		done(replog.ErrNotAppended)
		return
	}
	l.index++
	var err error
	for _, m := range l.machines {
		err = errors.Join(err, m.Apply([]replog.Entry{{Index: l.index, Term: l.term, Data: data}}))
	}
	done(err)
}

// newCluster returns a cluster whose nodes lead the shards in turn.
func newCluster(t *testing.T, nodes int, shards uint32) *cluster {
	c := &cluster{world: &world{t: t, stop: make(chan struct{})}}
	c.oneWay.Store(int64(ms))
	for range shards {
		c.logs = append(c.logs, &sharedLog{appending: make(chan struct{}, 1)})
	}
	for i := range nodes {
		n := &node{world: c.world}
		cfg := driver.Config{Name: fmt.Sprint("n", i), Shards: shards, Peers: c}
		n.driver = driver.New(cfg, queue.New(queue.Config{}, n), driver.NewMetrics(prometheus.NewRegistry()))
		for at, l := range c.logs {
			l.machines = append(l.machines, n.driver.Machine(uint32(at)))
			n.replicas = append(n.replicas, &replica{node: n, log: l, leadership: make(chan replog.Leadership)})
		}
		c.nodes = append(c.nodes, n)
	}
	for _, n := range c.nodes {
		if err := n.driver.Start(n); err != nil {
			t.Fatal(err)
		}
		n.driver.SetMinMemberLevel(txn.Level)
	}
	t.Cleanup(func() {
		c.world.Close()
		for _, n := range c.nodes {
			n.driver.Close()
		}
		c.running.Wait()
	})
	for at := range c.logs {
		c.elect(at, c.nodes[at%nodes])
	}
	c.world.driver = c.nodes[0].driver
	time.Sleep(time.Second) // virtual time passes only once the leaders have nothing left to do
	return c
}

// elect makes n the leader of a shard. nil leaves the shard without a leader.
func (c *cluster) elect(at int, n *node) {
	l := c.logs[at]
	l.appending <- struct{}{}
	old := l.leader.Swap(n)
	l.term++
	term := l.term
	<-l.appending
	if old != nil {
		old.replicas[at].leadership <- replog.Leadership{}
	}
	if n != nil {
		n.replicas[at].leadership <- replog.Leadership{Leading: true, Term: term}
	}
}

// failLender takes all shards from the node that lends a service's turns. After the gap, the other nodes lead them.
func (c *cluster) failLender(service string, gap time.Duration) {
	failed := c.logs[txn.LockShard(service, "", 1, uint32(len(c.logs)))].leader.Load()
	var orphans []int
	for at, l := range c.logs {
		if l.leader.Load() == failed {
			orphans = append(orphans, at)
			c.elect(at, nil)
		}
	}
	time.Sleep(gap)
	others := slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n == failed })
	if len(others) == 0 { // the only node restarts
		others = c.nodes
	}
	for i, at := range orphans {
		c.elect(at, others[i%len(others)])
	}
}

// atLeader runs a request at a shard's leader, and repeats it after a change of leader, as package cluster does.
func atLeader[A any](ctx context.Context, c *cluster, at uint32, run func(*driver.Driver) (A, error)) (response A, err error) {
	for {
		if n := c.logs[at].leader.Load(); n != nil {
			response, err = run(n.driver)
			var e *reason.Error
			if !errors.As(err, &e) || e.Code != reason.NotLeader && e.Code != reason.OutcomeUnknown {
				return response, err
			}
		}
		select {
		case <-time.After(20 * ms):
		case <-ctx.Done():
			return response, ctx.Err()
		case <-c.stop:
			return response, shard.NotLeader(at)
		}
	}
}

// submits returns a client that sends to each node in turn. Without ids, the node chooses the home shard.
func (c *cluster) submits(ops operations, withIDs bool) client {
	atHome := func(ctx context.Context, s wire.Submission) (wire.Transaction, error) {
		id, _ := txnid.Parse(s.ID)
		return atLeader(ctx, c, id.Shard(uint32(len(c.logs))), func(d *driver.Driver) (wire.Transaction, error) { return d.Submit(ctx, s) })
	}
	return func(ctx context.Context, w *world, n int) (wire.Transaction, error) {
		if withIDs {
			return atHome(ctx, wire.Submission{ID: w.newID(), Operations: ops(n)})
		}
		return c.nodes[n%len(c.nodes)].driver.SubmitWithNewID(ctx, wire.Submission{Operations: ops(n)}, atHome)
	}
}

// Send implements driver.Peers.
func (c *cluster) Send(m *shard.Message) {
	if n := c.logs[m.To].leader.Load(); n != nil {
		n.driver.Post(m)
	}
}

// WatermarkAt implements driver.Peers.
func (c *cluster) WatermarkAt(ctx context.Context, at uint32) (driver.WatermarkReport, error) {
	return atLeader(ctx, c, at, func(d *driver.Driver) (driver.WatermarkReport, error) { return d.WatermarkAt(ctx, at) })
}

// HorizonAt implements driver.Peers.
func (c *cluster) HorizonAt(ctx context.Context, at uint32) (lostcommits.Horizon, error) {
	return atLeader(ctx, c, at, func(d *driver.Driver) (lostcommits.Horizon, error) { return d.HorizonAt(ctx, at) })
}

// Registrations implements driver.Peers. A node calls it if a submission arrives before the service's registration.
func (c *cluster) Registrations(ctx context.Context, services []string) ([]string, error) {
	return atLeader(ctx, c, 0, func(d *driver.Driver) ([]string, error) { return d.Registrations(ctx, services) })
}

// RequestSweep implements driver.Peers.
func (c *cluster) RequestSweep(context.Context, string) {}

// LendTurns implements driver.Peers.
func (c *cluster) LendTurns(ctx context.Context, q driver.TurnRequest) (flow.Loan, error) {
	if c.noLender.Load() {
		<-ctx.Done()
		return flow.Loan{}, ctx.Err()
	}
	return atLeader(ctx, c, q.Shard, func(d *driver.Driver) (flow.Loan, error) {
		if q.Node != fmt.Sprint("n", slices.IndexFunc(c.nodes, func(n *node) bool { return n.driver == d })) {
			time.Sleep(time.Duration(c.oneWay.Load()))
			defer time.Sleep(time.Duration(c.oneWay.Load()))
		}
		return d.LendTurns(ctx, q)
	})
}

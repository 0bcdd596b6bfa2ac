//go:build integration

package cluster_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// worldWithDisks has one shard. Every operation on a node's log passes through fault first.
func worldWithDisks(t *testing.T, fault func(name string, op errorfs.Op) error, names ...string) *world {
	w := newCalmWorld(t, 1)
	for _, name := range names {
		w.add(name).change = func(c *node.Config) {
			c.Cluster.CheckRestart = func(context.Context) error { return nil }
			c.Cluster.LagAfter, c.Log.AppendStallMs = 300*time.Millisecond, 600_000
			c.Log.FS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error { return fault(name, op) }))
		}
	}
	w.startAll()
	return w
}

func TestGrowRequestRejectsALaggingNode(t *testing.T) {
	t.Parallel()
	stalls := map[string]*sync.RWMutex{"n1": {}, "n2": {}, "n3": {}}
	w := worldWithDisks(t, func(name string, op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite {
			stalls[name].RLock()
			defer stalls[name].RUnlock()
		}
		return nil
	}, "n1", "n2", "n3")
	leader := w.leader(0)
	slow := w.other(leader)
	w.awaitGrowth(leader, wire.GrowRequest{Shards: 4, DryRun: true}, "checked")

	stalls[slow.name].Lock()
	resume := sync.OnceFunc(stalls[slow.name].Unlock)
	defer resume()
	w.serve(leader, "a")
	w.awaitCannotGrow(leader, "lagging/"+slow.name)
	resume()
	w.awaitGrowth(leader, wire.GrowRequest{Shards: 4}, "growing")
}

func TestGrowRequestRejectsANodeThatCannotStoreASnapshot(t *testing.T) {
	t.Parallel()
	var failing atomic.Bool
	w := worldWithDisks(t, func(_ string, op errorfs.Op) error {
		if failing.Load() && op.Kind == errorfs.OpCreate && strings.Contains(op.Path, "snapshots") {
			return errorfs.ErrInjected
		}
		return nil
	}, "n1")
	at := w.members[0]
	at.fatal = make(chan error, 1) // the failed write also halts the log
	failing.Store(true)
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4, DryRun: true}, "checked") // a dry run takes no snapshot
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4}, "snapshot/n1")
	failing.Store(false)
	w.restart(at)
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4, DryRun: true}, "checked") // nothing has changed
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4}, "growing")
}

// While only one node has restarted, shard 0 can have a leader, but the new shard cannot.
func TestNodeJoinsOnlyOnceEveryShardHasALeader(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 1)
	first, others := w.add("n1"), []*machine{w.add("n2"), w.add("n3")}
	// If one of them won an election before its restart, the shard would have no leader. So they must not start one after
	// a timeout, nor early, when they find n1's port closed.
	for _, m := range others {
		m.election, m.lacks = 60_000, []string{"failover"}
	}
	w.startAll()
	w.serve(first, "bank-a", "bank-b")
	w.submitForTwoShards(first)
	w.logGrow()
	w.convertAndRestart(first)
	w.await("n1 leads shard 0 again", func() bool { return first.leads(0) })

	var logs testkit.LogBuffer
	joiner := w.add("n4")
	joiner.change = func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(&logs, nil)) }
	joined := make(chan error, 1)
	go func() {
		err := joiner.start(1, nil, first.peer)
		for err != nil && t.Context().Err() == nil && code(err) == reason.NotReady { // start gives up after a while
			err = joiner.start(1, nil, first.peer)
		}
		joined <- err
	}()
	awaitJoin := sync.OnceValue(func() error { return <-joined })
	t.Cleanup(func() { _ = awaitJoin() })
	testkit.Await(t, "a rejected attempt to join", func() bool { return logs.Contains("not admitted to the cluster yet") })
	if members, _ := first.Driver.Members(); len(members) != 3 {
		t.Errorf("the growing cluster has %d members, want 3", len(members))
	}

	for _, m := range others {
		m.election, m.lacks = first.election, nil
		w.convertAndRestart(m)
	}
	testkit.NoError(t, awaitJoin())
	w.awaitAllReady()
	w.submitForTwoShards(joiner)
	w.expectListed(joiner, 4)
}

//go:build integration

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// restartableWorld has one shard. check stands in for each node's check of its binary and settings.
func restartableWorld(t *testing.T, check func(name string) error, names ...string) *world {
	w := newCalmWorld(t, 1)
	for _, name := range names {
		w.add(name).change = func(c *node.Config) {
			c.Cluster.CheckRestart = func(context.Context) error { return check(name) }
			c.Cluster.LeaderTimeout /= 2 // a rejection takes this long
		}
	}
	w.startAll()
	return w
}

func canRestart(string) error { return nil }

// awaitGrowth repeats a request until it gets the wanted state, or the wanted "cause/node". On a busy machine, a node
// may briefly seem to be down.
func (w *world) awaitGrowth(at *machine, q wire.GrowRequest, want string) {
	w.t.Helper()
	var growth wire.Growth
	var err error
	if !testkit.Poll(func() bool {
		if growth, err = at.GrowCluster(as(w.t.Context(), "ops"), q); code(err) == reason.CannotGrow {
			details := wire.ReasonOf(err).Details
			return details["cause"]+"/"+details["node"] == want
		}
		return string(growth.State) == want
	}) {
		w.t.Errorf("%+v at %s: got %+v, %v; want %s", q, at.name, growth, err, want)
	}
}

// awaitCannotGrow waits until a dry run is rejected, and then checks that the real request is too.
func (w *world) awaitCannotGrow(at *machine, want string) {
	w.t.Helper()
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4, DryRun: true}, want)
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4}, want)
}

// restartGrown does what `assent serve` does after GROW, on all running nodes.
func (w *world) restartGrown() {
	w.t.Helper()
	running := slices.DeleteFunc(slices.Clone(w.members), func(m *machine) bool { return m.Node == nil })
	for _, m := range running {
		w.await(m.name+" applies GROW", func() bool { return m.Driver.LoggedShards() > 1 })
	}
	w.shards = running[0].Driver.LoggedShards()
	var all sync.WaitGroup
	for _, m := range running {
		all.Go(func() {
			<-m.Driver.Outgrown()
			if err := errors.Join(m.StoreGrowth(w.t.Context()), m.Close(), m.start(1, w.members, "")); err != nil {
				w.t.Error(m.name, err)
			}
		})
	}
	all.Wait()
}

func TestGrowRequestNamesWhatPreventsIt(t *testing.T) {
	t.Parallel()
	var misconfigured atomic.Bool
	w := restartableWorld(t, func(name string) error {
		if name == "n2" && misconfigured.Load() {
			return errors.New("unknown setting")
		}
		return nil
	}, "n1", "n2", "n3")
	at, n3 := w.members[0], w.members[2]
	for _, shards := range []uint32{0, 1, 17} {
		if _, err := at.GrowCluster(t.Context(), wire.GrowRequest{Shards: shards}); code(err) != reason.InvalidField {
			t.Errorf("%d shards: got %v", shards, err)
		}
	}

	misconfigured.Store(true)
	w.awaitCannotGrow(at, "restart/n2")
	misconfigured.Store(false)

	n3.full.Store(true)
	w.awaitCannotGrow(at, "disk/n3")
	n3.full.Store(false)
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4, DryRun: true}, "checked")

	backup, parts := w.backUp(at)
	paused := restorePaused(t, backup, parts)
	paused.awaitCannotGrow(paused.members[0], "held/")

	n3.stop()
	w.awaitCannotGrow(at, "down/n3")
}

// A history deletes records, and with them idempotency keys, long before the disk is down to --min-free-space.
func TestGrowRequestLeavesRoomForTheHistory(t *testing.T) {
	t.Parallel()
	const minFreeMiB, logMiB = 256, 1 << 30 // no disk has room for such a log, so the rejection says what is needed
	w := newCalmWorld(t, 1)
	w.add("n1").change = func(c *node.Config) {
		c.Cluster.CheckRestart = func(context.Context) error { return nil }
		c.History.MaxAge, c.Log.MinFreeBytes, c.Log.SnapshotAfterBytes = time.Hour, minFreeMiB<<20, logMiB<<20
	}
	w.startAll()
	var free, needed int64
	testkit.Eventually(t, func() error {
		_, rejection := w.members[0].GrowCluster(t.Context(), wire.GrowRequest{Shards: 3, DryRun: true})
		if rejection == nil {
			t.Fatal("the check has passed")
		}
		const format = "node n1 has %d MiB of free disk space, and needs %d MiB"
		if _, err := fmt.Sscanf(wire.ReasonOf(rejection).Message, format, &free, &needed); err != nil {
			return rejection
		}
		return nil
	})
	if reserved := needed - 2*logMiB; reserved < 2*minFreeMiB {
		t.Errorf("%d MiB would stay free beside the two new logs, but the history yields below %d", reserved, 2*minFreeMiB)
	}
}

func TestGrowRequestRejectsADivergedNode(t *testing.T) {
	t.Parallel()
	w, leader, follower, _ := comparingWorld(t, 1)
	w.diverge(leader, follower)
	w.awaitGrowth(leader, wire.GrowRequest{Shards: 4}, "diverged/"+follower.name)
}

func TestGrowRequestYieldsToAChangeOfMembers(t *testing.T) {
	t.Parallel()
	var w *world
	var draining atomic.Bool
	w = restartableWorld(t, func(name string) error { // runs in the middle of the checks
		_, err := w.members[0].DrainMember(t.Context(), name, !draining.Load())
		if err == nil {
			draining.Store(!draining.Load())
		}
		return err
	}, "n1")
	w.awaitCannotGrow(w.members[0], "membership/")
}

func TestGrowRequestsTakeEffectOnceAndShardsSpread(t *testing.T) {
	t.Parallel()
	w := restartableWorld(t, canRestart, "n1", "n2", "n3", "n4")
	at := w.members[0]
	var all sync.WaitGroup
	for _, m := range w.members {
		all.Go(func() { w.awaitGrowth(m, wire.GrowRequest{Shards: 4}, "growing") })
	}
	all.Wait()
	for _, m := range w.members {
		if m.Log.Group(0).Stats().SnapshotIndex == 0 {
			t.Errorf("%s took no snapshot", m.name)
		}
	}
	w.awaitGrowth(at, wire.GrowRequest{Shards: 2}, "shards/")

	w.restartGrown()
	w.awaitGrowth(at, wire.GrowRequest{Shards: 4}, "grown")
	_, err := at.GrowCluster(t.Context(), wire.GrowRequest{Shards: 8})
	if code(err) != reason.CannotGrow || !strings.Contains(wire.ReasonOf(err).Hint, "restore --shards") {
		t.Errorf("a second growth: got %v", err)
	}
	w.await("each node leads one shard, and votes in three", func() bool {
		v, err := at.Cluster(t.Context()) // a removed replica may never learn that it has lost its vote
		leads, votes := map[string]int{}, map[string]int{}
		for _, s := range v.Shards {
			leads[s.Leader]++
			for _, voter := range s.Voters {
				votes[voter]++
			}
		}
		return err == nil && !slices.ContainsFunc(w.members, func(m *machine) bool {
			id := m.Log.Identity().Member
			return leads[id] != 1 || votes[id] != 3
		})
	})
	trail, err := repeated(t, func(ctx context.Context) (wire.AuditPage, error) { return at.Audit(ctx, wire.AuditQuery{}) })
	if err != nil || len(trail.Entries) != 1 || trail.Entries[0].Action != "grow" || trail.Entries[0].By != "ops" {
		t.Errorf("audit trail = %+v, %v; want one growth by ops", trail.Entries, err)
	}
}

func TestGrowRequestLeavesADeadVoterReplaceable(t *testing.T) {
	t.Parallel()
	w := restartableWorld(t, canRestart, "n1", "n2", "n3")
	at := w.members[0]
	for _, m := range w.members {
		w.awaitGrowth(m, wire.GrowRequest{Shards: 2}, "growing")
	}
	w.members[2].stop() // before it stores its seeds
	w.restartGrown()

	err := removeMember(t, at, "n3")
	replacement := w.add("n4")
	if err = errors.Join(err, replacement.start(0, nil, at.peer)); err != nil {
		t.Fatal(err)
	}
	w.await("n4 replaces n3", func() bool {
		v, err := at.Cluster(t.Context())
		return err == nil && len(v.Members) == 3 && w.votesOf(replacement) == 2
	})
}

//go:build integration

package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
)

// comparingWorld has three nodes that compare their states all the time.
func comparingWorld(t *testing.T, shards uint32) (w *world, leader, follower, third *machine) {
	w = newCalmWorld(t, shards)
	for _, name := range []string{"n1", "n2", "n3"} {
		m := w.add(name)
		m.change = func(c *node.Config) {
			c.Node.Shard = shard.DefaultConfig()
			c.Node.Shard.HashCheckIntervalUs, c.Node.Shard.HashCheckEntries = 100_000, 0 // also while the log is idle
		}
	}
	w.startAll()
	leader = w.leader(0)
	follower = w.other(leader)
	for _, m := range w.members {
		if m != leader && m != follower {
			third = m
		}
	}
	w.serve(leader, "bank-a", "bank-b")
	return w, leader, follower, third
}

// diverge makes a follower forget a registration.
func (w *world) diverge(leader, follower *machine) {
	var before bytes.Buffer
	snapshot, err := leader.Driver.Machine(0).Snapshot()
	if err != nil {
		w.t.Fatal(err)
	}
	w.serve(leader, "forgotten")
	registered := leader.Log.Group(0).Stats().LastIndex
	w.await("the follower applies the registration", func() bool { return follower.Driver.Shard(0).Applied >= registered })
	if err := errors.Join(snapshot.Persist(&before), follower.Driver.Machine(0).Restore(&before)); err != nil {
		w.t.Fatal(err)
	}
}

// awaitSetAside waits until each peer reports the divergence, and has the faulty node's own status. The gauge alone is
// not enough, because gossip can raise it before a peer knows which replica is set aside.
func (w *world) awaitSetAside(faulty *machine, peers ...*machine) {
	w.t.Helper()
	canceled, cancel := context.WithCancel(w.t.Context())
	cancel() // so that Vitals cannot call the faulty node, and reports its last status
	isKnown := func(v wire.Vitals) bool {
		return v.Name == faulty.name && !v.Responded && len(v.Shards) > 0 && v.Shards[0].SetAside
	}
	for _, m := range peers {
		w.await(m.name+" reports the divergence", func() bool {
			vitals, err := m.Vitals(canceled)
			return err == nil && slices.ContainsFunc(vitals, isKnown) && m.exported(findings.NodeDiverged) == 1
		})
	}
}

func TestReplicaThatIsSetAsideVotesButNeverLeads(t *testing.T) {
	w, at, faulty, third := comparingWorld(t, 1)
	w.diverge(at, faulty)
	w.awaitSetAside(faulty, at, third)

	// After the restart, the replica replays the whole log and has the correct state. Only the marker file keeps the
	// replica set aside.
	if w.restart(faulty); !faulty.Driver.Comparison(0).SetAside || !strings.Contains(faulty.RolloutBlocker(), "replace the node") {
		t.Fatal("the replica is trusted again after a restart")
	}
	if _, err := faulty.Driver.BackupOfReplica(t.Context(), 0); code(err) != reason.NotLeader {
		t.Errorf("a backup of the replica: %v", err)
	}
	if _, err := at.TransferShard(t.Context(), 0, faulty.name); err == nil {
		t.Error("a transfer to the replica was accepted")
	}

	third.stop()
	w.submit(faulty, transfer(driver.NewID().String(), 1, 2, 1))

	// Two nodes will be running. Only the faulty node has the latest transfer in its log, so only the faulty node can
	// win the election.
	at.stop()
	w.restart(third)
	w.await("the leadership is handed over", func() bool { return third.leads(0) })
	w.submit(third, transfer(driver.NewID().String(), 1, 2, 1))

	faulty.stop()
	third.stop()
	if w.restart(at); !at.vitalsOf(faulty).Diverged {
		t.Error("a restart has lost the divergence")
	}
	w.await("the divergence is exported without a quorum", func() bool { return at.exported(findings.NodeDiverged) == 1 })
	w.restart(third)
	if err := removeMember(t, at, faulty.name); err != nil {
		t.Fatal(err)
	}
	w.await("the removal clears the gauge", func() bool { return at.exported(findings.NodeDiverged) == 0 })
}

func TestNodeWithADivergedRegistryLeadsNoShard(t *testing.T) {
	w, at, faulty, third := comparingWorld(t, 2)
	faulty.stop()
	if err := cluster.RecordSetAside(faulty.dir, 0); err != nil {
		t.Fatal(err)
	}
	w.restart(faulty)
	w.awaitSetAside(faulty, at, third)
	if _, err := at.TransferShard(t.Context(), 1, faulty.name); err == nil {
		t.Error("a transfer of shard 1 to the node was accepted")
	}

	// Afterwards only the faulty node has the latest entries of shard 1, so only the faulty node can win the election.
	third.stop()
	w.submit(faulty, transfer(driver.NewID().WithHome(1, 2).String(), 1, 2, 1))
	at.stop()
	w.restart(third)
	w.await("the leadership is handed over", func() bool {
		if faulty.leads(1) {
			t.Fatal("the node leads shard 1")
		}
		return third.leads(0) && third.leads(1)
	})
	w.submit(faulty, transfer(driver.NewID().WithHome(1, 2).String(), 1, 2, 1))
	if marked, err := cluster.SetAsideShards(faulty.dir); err != nil || len(marked) != 1 {
		t.Errorf("the shards %v are set aside: %v", marked, err)
	}
}

func TestNodeWithoutAReplicaKnowsWhyAShardHasNoLeader(t *testing.T) {
	w := newWorld(t, 2)
	w.add("n1").told = 1
	w.add("n2").told = 1
	w.startAll()
	at, faulty := w.leader(0), w.leader(1)
	if at == faulty {
		t.Fatal("one node has both shards")
	}
	faulty.stop()
	if err := cluster.RecordSetAside(faulty.dir, 0); err != nil {
		t.Fatal(err)
	}
	w.restart(faulty)
	w.await("the other node names the cause and the voter", func() bool {
		v, err := at.Cluster(t.Context())
		return err == nil && v.Shards[1].Leader == "" && len(v.Shards[1].Voters) == 1 &&
			strings.Contains(at.Health().Message, "every voter of shard 1 has diverged")
	})
}

func TestDisagreementWithoutAMajorityStopsNothing(t *testing.T) {
	w, at, faulty, third := comparingWorld(t, 1)
	third.stop()
	w.diverge(at, faulty)
	disputed := func() bool {
		return metrictest.ValueOrZero(t, at.registry, "assent_shards_disputed")+metrictest.ValueOrZero(t, faulty.registry, "assent_shards_disputed") > 0
	}
	w.await("the leader reports the disagreement", disputed)
	w.submit(at, transfer(driver.NewID().String(), 1, 2, 1))
	if at.Driver.Comparison(0).SetAside || faulty.Driver.Comparison(0).SetAside {
		t.Fatal("one of two voters has outvoted the other")
	}
	w.restart(third)
	w.await("the third voter decides", func() bool { return faulty.Driver.Comparison(0).SetAside && !disputed() })
	if at.Driver.Comparison(0).SetAside || third.Driver.Comparison(0).SetAside {
		t.Error("a healthy replica is set aside")
	}
}

// A diverged replica's replacement must start from a new snapshot. If replacements replayed the old entries, each could
// diverge in the same way.
func TestReplacementCannotReplayADivergence(t *testing.T) {
	w, at, faulty, _ := comparingWorld(t, 1)
	before := at.Log.Group(0).Stats().LastIndex
	w.diverge(at, faulty)
	w.await("the leader has a later snapshot, and lacks the start of the log", func() bool {
		stats := w.leader(0).Log.Group(0).Stats()
		return stats.SnapshotIndex > before && stats.FirstIndex > 1
	})
}

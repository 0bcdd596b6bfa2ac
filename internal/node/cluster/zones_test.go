//go:build integration

package cluster_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// addZoned adds nodes whose zone is the first letter of their name.
func (w *world) addZoned(names string, change func(*node.Config)) (last *machine) {
	for name := range strings.FieldsSeq(names) {
		last = w.add(name)
		last.change = func(c *node.Config) {
			if c.Zone = name[:1]; change != nil {
				change(c)
			}
		}
	}
	return last
}

// spreadOverZones reports whether, in the view of m, every shard has a leader and one voter in each of the zones a, b and c.
func (m *machine) spreadOverZones() bool {
	v, err := m.Cluster(m.t.Context())
	return err == nil && !slices.ContainsFunc(v.Shards, func(s wire.ShardReplicas) bool {
		zones := ""
		for _, id := range slices.Sorted(slices.Values(s.Voters)) {
			zones += id[:1]
		}
		return zones != "abc" || s.Leader == ""
	})
}

func (m *machine) hasFinding(kind findings.Kind) bool {
	return slices.ContainsFunc(findings.NewCache(m).Get().Findings, func(f findings.Finding) bool { return f.Kind == kind })
}

func TestFoundersSpreadEveryShardOverZones(t *testing.T) {
	w := newWorld(t, 5)
	w.addZoned("a1 a2 b1 c1", func(c *node.Config) { c.Cluster.BalanceEvery = time.Hour })
	w.startAll()
	a1, a2, b1 := w.members[0], w.members[1], w.members[2]
	w.await("every shard has a voter in each zone", b1.spreadOverZones)

	w.await("the zones are in the log", func() bool {
		members, _ := b1.Driver.Members()
		return len(members) == 4 && members[0].Zone == "a" && members[1].Zone == "a"
	})
	a1.stop()
	a2.stop()
	w.restart(b1)
	w.await("every shard has a leader without zone a", func() bool { return b1.Health().Ready })
	w.await("a restarted node knows the zone of one that is down", func() bool {
		v, err := b1.Cluster(t.Context())
		return err == nil && v.Members[0].Zone == "a"
	})
}

func TestZonesThatAreSetLaterCorrectTheShards(t *testing.T) {
	w := newWorld(t, 2)
	w.found("a1", "a2", "b1")
	b1 := w.members[2]
	for i, m := range w.members {
		m.change = func(c *node.Config) { c.Zone = m.name[:1] }
		w.restart(m)
		w.awaitAllReady()
		if i == 0 {
			w.await("the missing zones are reported", func() bool { return b1.hasFinding(findings.ZoneSettings) })
		}
	}
	w.await("the risk is reported", func() bool {
		return b1.hasFinding(findings.ZoneHoldsQuorum) && b1.exported(findings.ZoneHoldsQuorum) == 1
	})
	if err := w.addZoned("c1", nil).start(0, nil, b1.peer); err != nil {
		t.Fatal(err)
	}
	w.await("the remedy has worked", func() bool {
		return b1.spreadOverZones() && !b1.hasFinding(findings.ZoneHoldsQuorum) && !b1.hasFinding(findings.ZoneSettings)
	})
}

func TestRenamedNodeCountsAsBeingInBothZones(t *testing.T) {
	w := newWorld(t, 4)
	w.addZoned("a1 a2 b1 c1", nil)
	w.startAll()
	a1, b1, c1 := w.members[0], w.members[2], w.members[3]
	w.await("a1 has saved its zone", func() bool {
		content, _ := os.ReadFile(filepath.Join(a1.dir, cluster.MembersFile))
		return strings.Count(string(content), `"Zone": "a"`) == 2
	})
	a1.change = func(c *node.Config) { c.Zone = "new" }
	w.restart(a1)
	w.await("the new name is known", func() bool {
		v, err := b1.Cluster(t.Context())
		return err == nil && v.Members[0].Zone == "new"
	})
	// If a1 were in a fourth zone, it and a2 would keep some of c1's replicas.
	if err := w.addZoned("c2", nil).start(0, nil, c1.peer); err != nil {
		t.Fatal(err)
	}
	w.await("c2 has taken half of the replicas of c1", func() bool {
		v, err := b1.Cluster(t.Context())
		taken := slices.DeleteFunc(v.Shards, func(s wire.ShardReplicas) bool {
			return !slices.ContainsFunc(s.Voters, func(id string) bool { return strings.HasPrefix(id, "c2") })
		})
		return err == nil && len(taken) == 2 && b1.spreadOverZones()
	})
}

func TestLeadersStayInTheLeaderZones(t *testing.T) {
	w := newWorld(t, 3)
	w.addZoned("a1 b1 c1", func(c *node.Config) { c.Cluster.LeaderZones = []string{"A"} })
	w.startAll()
	a1, b1, c1 := w.members[0], w.members[1], w.members[2]
	allAtA1 := func() bool { return a1.leads(0) && a1.leads(1) && a1.leads(2) }
	w.await("a1 leads every shard", allAtA1)
	w.await("a transfer warns that it will be undone", func() bool {
		v, err := b1.TransferShard(t.Context(), 1, "c1")
		return err == nil && strings.Contains(v.Warning, "outside --leader-zones")
	})
	w.await("the transfer is undone", allAtA1)
	a1.stop()
	w.await("the others lead", func() bool {
		return !slices.ContainsFunc([]uint32{0, 1, 2}, func(shard uint32) bool { return !b1.leads(shard) && !c1.leads(shard) })
	})
	w.restart(a1)
	w.await("the leaders return", allAtA1)
}

func TestRemovedNodeGivesUpItsVoteWhileItsHistoryIsCopied(t *testing.T) {
	w := newWorld(t, 2)
	w.addZoned("a1 b1 c1", archives)
	for _, m := range w.members {
		m.lacks = []string{"history-records"} // so the copy never ends
	}
	w.startAll()
	a1, b1 := w.members[0], w.members[1]
	w.serve(b1, "bank-a", "bank-b")
	w.await("the log level supports history", func() bool { return b1.Driver.Level() >= txn.LevelHistory })
	for range 40 {
		w.submit(b1, transfer(driver.NewIDAt(time.Now().Add(-20*time.Second)).String(), 1, 2, 1))
	}
	w.await("all are archived", func() bool { return a1.Driver.History().Status().Records == 40 })
	if err := w.addZoned("a2", archives).start(0, nil, b1.peer); err != nil {
		t.Fatal(err)
	}
	w.await("the removal is accepted", func() bool { _, err := b1.RemoveMember(t.Context(), "a1"); return err == nil })
	isA1 := func(id string) bool { return strings.HasPrefix(id, "a1@") }
	w.await("a1 has a replica, but no vote", func() bool {
		v, err := b1.Cluster(t.Context())
		return err == nil && b1.spreadOverZones() && slices.ContainsFunc(v.Shards[0].Learners, isA1) &&
			!slices.ContainsFunc(slices.Concat(v.Shards[0].Voters, v.Shards[1].Voters), isA1)
	})
}

package replog

import (
	"maps"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// newManualCluster starts a cluster of voters whose election timeout never expires during a test.
func newManualCluster(t *testing.T, size int) *testCluster {
	return newTestCluster(t, size, func(cfg *Config) { cfg.ElectionTimeoutMs, cfg.Replicas = 600_000, size })
}

// elect makes n the leader, and waits until every running node has the first entry of n's term.
func (c *testCluster) elect(n *testNode) {
	c.t.Helper()
	g := n.log.groups[0]
	g.transport.deliver(localRPC(&raft.TimeoutNowRequest{RPCHeader: g.transport.header()}))
	c.awaitLeader(n)
}

// awaitLeader waits until all running nodes follow n and have its whole log.
func (c *testCluster) awaitLeader(n *testNode) {
	c.t.Helper()
	testkit.Await(c.t, n.id+" leads", func() bool {
		want, _ := n.log.groups[0].position()
		return want.LastTerm == want.Term && !slices.ContainsFunc(c.nodes, func(o *testNode) bool {
			if o.log == nil {
				return false
			}
			got, _ := o.log.groups[0].position()
			return o.group().Leader() != n.id || got != want
		})
	})
}

// poll returns n's candidacy to succeed dead, and the verdicts of the given voters.
func (c *testCluster) poll(n, dead *testNode, voters ...*testNode) (Candidacy, map[string]Verdict) {
	c.t.Helper()
	list := n.log.Candidacies(dead.id)
	if len(list) != 1 {
		c.t.Fatalf("the candidacies of %s are %v", n.id, list)
	}
	verdicts := map[string]Verdict{}
	for _, v := range voters {
		verdicts[v.id] = v.log.Consider(dead.id, n.id, list[0])
	}
	return list[0], verdicts
}

// campaign polls the given voters, and reports whether n then starts an election.
func (c *testCluster) campaign(n, dead *testNode, voters ...*testNode) bool {
	c.t.Helper()
	candidacy, verdicts := c.poll(n, dead, voters...)
	return n.log.Campaign(c.t.Context(), dead.id, candidacy, verdicts)
}

func TestFailoverNeedsQuorumWithoutObjection(t *testing.T) {
	t.Parallel()
	c := newManualCluster(t, 5)
	dead, first, second, third := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	c.elect(dead)
	if first.log.Orphaned(second.id) || len(first.log.Candidacies(second.id)) > 0 {
		t.Error("the death of a follower calls for an election")
	}
	c.stop(dead)
	if c.campaign(first, dead) || c.campaign(first, dead, third) {
		t.Fatal("a minority started an election")
	}
	if c.campaign(second, dead, first, third, c.nodes[4]) {
		t.Fatal("an election started despite an objection")
	}
	candidacy, verdicts := c.poll(first, dead, second)
	verdicts["n9@stranger"], verdicts[third.id] = Support, "from a later version"
	if first.log.Campaign(t.Context(), dead.id, candidacy, verdicts) {
		t.Fatal("a non-voter or an unknown verdict counted as support")
	}
	if list := second.log.Candidacies(dead.id); len(list) > 0 {
		t.Errorf("a voter that supports another is a candidate itself: %v", list)
	}
	candidacy, verdicts = c.poll(first, dead, second, third)
	if !first.log.Campaign(t.Context(), dead.id, candidacy, verdicts) {
		t.Fatalf("no election with the verdicts %v", verdicts)
	}
	if first.log.Campaign(t.Context(), dead.id, candidacy, verdicts) {
		t.Error("the same verdicts started a second election")
	}
	c.awaitLeader(first)
	late, _ := second.log.groups[0].position()
	late.LastIndex++
	if got := third.log.Consider(dead.id, second.id, late); got != Veto || third.log.Orphaned(dead.id) {
		t.Errorf("the verdict of a voter with a new leader is %q", got)
	}
	late.Shard = 1
	if got := third.log.Consider(dead.id, second.id, late); got != Abstain {
		t.Errorf("the verdict on an unknown shard is %q", got)
	}
}

// newOrphanedCluster returns a cluster whose leader has died. The voter that is first in the order of
// succession lacks the last entry.
func newOrphanedCluster(t *testing.T) (c *testCluster, dead, behind, ahead *testNode) {
	c = newManualCluster(t, 3)
	dead, behind, ahead = c.nodes[0], c.nodes[1], c.nodes[2]
	c.elect(dead)
	c.wires.isolate(behind.id, true)
	c.append("a")
	c.stop(dead)
	c.wires.isolate(behind.id, false)
	return c, dead, behind, ahead
}

func TestFailoverPrefersLongerLog(t *testing.T) {
	t.Parallel()
	c, dead, behind, ahead := newOrphanedCluster(t)
	if c.campaign(behind, dead, ahead) || !c.campaign(ahead, dead, behind) {
		t.Fatal("the voter with the longer log did not go first")
	}
	c.awaitLeader(ahead)
	c.settled([]string{"a"}, behind, ahead)
}

// A voter may support a candidate, and then receive a last entry from the dead leader.
func TestFailoverRecoversFromLostElection(t *testing.T) {
	t.Parallel()
	c, dead, behind, ahead := newOrphanedCluster(t)
	candidacy, _ := c.poll(behind, dead)
	ahead.log.groups[0].pledge = pledge{candidacy.Term, behind.id}
	if !c.campaign(behind, dead, ahead) {
		t.Fatal("the voter withdrew its support")
	}
	testkit.Await(c.t, "the vote is rejected", func() bool { return ahead.log.groups[0].raft.CurrentTerm() > candidacy.Term })
	if !c.campaign(ahead, dead, behind) {
		t.Fatal("no second election")
	}
	c.awaitLeader(ahead)
}

func TestFailoverSpreadsLeadershipEvenly(t *testing.T) {
	for nodes := 3; nodes <= 8; nodes++ {
		for _, stride := range []int{1, nodes} {
			led := map[string]int{}
			for i := range 2 * nodes {
				led[successionOrder([]string{"c", "dead", "a"}, "dead", uint32(i*stride), nodes)[0]]++
			}
			if !maps.Equal(led, map[string]int{"a": nodes, "c": nodes}) {
				t.Errorf("%d nodes, shards %d apart: %v", nodes, stride, led)
			}
		}
	}
}

package cluster

import (
	"cmp"
	"context"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

// How many voters a shard has is said in the log of shard 0. What nodes were started with counts as
// long as it is not: while the cluster is made, or has members that do not know the record. Then the
// highest number counts, so that no node cuts the shards because it was told less, or nothing.

const presetReplicas = 3

// replicas is how many voters a shard is to have.
func (c *Cluster) replicas(r *running) int {
	if n := r.node.Replicas(); n > 0 {
		return n
	}
	most := c.told(r)
	for _, m := range r.log.Group(0).Members() {
		s, _ := c.statusOf(m.Member)
		most = max(most, s.Replicas)
	}
	for i := range r.node.Shards() {
		if n := len(r.node.Placement(i)); n > 0 {
			most = max(most, n-(n+1)%2) // an even number is on its way to another one
		}
	}
	return min(cmp.Or(most, presetReplicas), txn.MaxVoters)
}

// told is what this node was started with, or founded the cluster with; 0: nothing.
func (c *Cluster) told(r *running) int { return cmp.Or(c.cfg.Replicas, r.identity.Replicas) }

// mindReplicas has the number written into the log, once, and says when this node's flag is another.
func (c *Cluster) mindReplicas(r *running, current bool) {
	n := r.node.Replicas()
	switch {
	case n == 0 && r.node.Level() >= txn.LevelReplicas && r.node.Shard(0).Leading && c.haveAllTold(r):
		ctx, cancel := context.WithTimeout(c.ctx, c.cfg.LeaderPatience)
		defer cancel()
		if err := r.node.SetReplicas(ctx, uint32(c.replicas(r)), 0); err != nil {
			c.log.Debug("the number of voters was not recorded", "error", err)
		}
	case n > 0 && current && c.cfg.Replicas > 0 && c.cfg.Replicas != n && c.saidReplicas != n:
		c.saidReplicas = n
		c.log.Warn("--replicas is not what the cluster has, and changes nothing", "flag", c.cfg.Replicas, "cluster", n,
			"hint", "leave it out; the number is changed by: assent cluster replicas N")
	}
}

// haveAllTold reports whether this node knows what every member was started with.
func (c *Cluster) haveAllTold(r *running) bool {
	for _, m := range r.log.Group(0).Members() {
		if m.Member != c.self.Member && !c.everHeard(m.Member) && !c.isGone(m.Member) {
			return false
		}
	}
	return true
}

func (c *Cluster) doSetReplicas(ctx context.Context, n *node.Node, replicas uint32) (bool, error) {
	return true, n.SetReplicas(ctx, replicas, txn.DeedReplicas)
}

// SetReplicas says how many voters each shard is to have. They are added and removed one at a time,
// as far as there are nodes for them.
func (c *Cluster) SetReplicas(ctx context.Context, replicas int) (wire.Cluster, error) {
	r := c.running.Load()
	if r == nil {
		return wire.Cluster{}, notStarted()
	}
	if replicas < 1 || replicas > txn.MaxVoters || replicas%2 == 0 {
		return wire.Cluster{}, reason.New(reason.InvalidField, "3 survive one failure, 5 two", "%d voters: an odd number up to %d is needed", replicas, txn.MaxVoters)
	}
	if level := r.node.Level(); level < txn.LevelReplicas { // an older leader would not know the question
		e := reason.New(reason.UpgradePending, "upgrade every node of the cluster, then try again",
			"the number of voters is kept from level %d of the log on, which is at level %d until every node knows more", txn.LevelReplicas, level)
		e.RetryAfterMs = 1000
		return wire.Cluster{}, e
	}
	if _, err := at(ctx, c, 0, "set-replicas", uint32(replicas), c.doSetReplicas); err != nil {
		return wire.Cluster{}, err
	}
	out, err := c.Cluster(ctx)
	out.Replicas = replicas // the copy here may follow after a moment
	return out, err
}

package cluster

import (
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// This file models what nodes do when a cluster of one shard grows. All other faults continue meanwhile.
//
//	a leader proposes GROW --> each node applies it --> stores its seeds, or crashes first --> restarts with all shards
//
// Nodes restart at different times, or skip GROW with a snapshot. Members do not change until every shard has had a leader. A
// node that still runs one shard must never lead again.

// growth is the state of a run that grows.
type growth struct {
	afterEntries int
	shards       uint32
	requested    bool
}

func buildGrowing(w *sessions.World) sessions.Cluster {
	c := build(w, false)
	c.growth = &growth{afterEntries: 5 + w.IntN(200), shards: w.GrownShards()}
	c.requestGrowth()
	return c
}

// requestGrowth waits for the chosen step, and then repeats the request until the cluster has grown.
func (c *Cluster) requestGrowth() {
	if len(c.groups) > 1 {
		return
	}
	c.w.At(c.around(30_000), c.requestGrowth)
	g := c.groups[0]
	due := len(g.committed) >= c.growth.afterEntries || c.w.Calm()
	l := g.leader()
	if !due || l == nil || l.n.paused || !l.sh.Leading() || l.config() != g.latest {
		return
	}
	var voters []string
	for _, id := range g.latest.voters {
		voters = append(voters, strconv.Itoa(id))
	}
	c.growth.requested = true
	c.lastToken++
	ev := &shard.Grow{Token: c.lastToken, Grow: sim.GrowTo(l.sh.State(), c.growth.shards, voters...)}
	l.waiting[ev.Token] = &request{c: c, token: ev.Token, ev: ev, entry: l.n, answer: func(*shard.Reply) {}}
	l.step(ev)
}

// growing reports whether a growth was requested, and some shard has yet to get its first leader since.
func (c *Cluster) growing() bool {
	awaitsLeader := func(g *group) bool { return !g.oracle.Grown() || g.oracle.Term() <= g.oracle.Cut().Term }
	return c.growth != nil && c.growth.requested && slices.ContainsFunc(c.groups, awaitsLeader)
}

// awaitsGrowth reports whether the run must still grow, or some node must still restart.
func (c *Cluster) awaitsGrowth() bool {
	return c.growth != nil && slices.ContainsFunc(c.alive(), func(n *node) bool { return n.shards == 1 })
}

// keepsGrow reports whether the replica must not compact its log, because some node may still need GROW for its seeds.
func (r *replica) keepsGrow() bool {
	return r.sh.Outgrown() || r.g.shard == 0 && r.sh.State().Grown() && r.g.c.growing()
}

// ---- the auditor

// split creates the auditors of the new shards when GROW is first committed in shard 0.
func (g *group) split(seeds *txn.Seeds) {
	c := g.c
	c.w.Line("the cluster grows to %d shards", seeds.Shards)
	c.w.Hit(sim.Grew)
	if g.oracle.LockWaiters() > 0 {
		c.w.Hit(GrewWithWaiters)
	}
	c.w.SetShards(int(seeds.Shards))
	for s := uint32(1); s < seeds.Shards; s++ {
		c.groups = append(c.groups, g.sibling(seeds, s))
		for _, n := range c.nodes {
			n.reps, n.belief = append(n.reps, nil), append(n.belief, n.belief[0])
		}
	}
	open := g.open
	for _, o := range c.groups {
		o.open = slices.DeleteFunc(slices.Clone(open), func(b *book) bool { return o.oracle.Get(b.id) == nil })
		for _, id := range o.oracle.ForeignClaims() {
			f := o.oracle.ForeignClaim(id)
			if f.Granted {
				o.claims[claim{id, f.Request, f.Token}] = seeds.Index
			}
			if f.YieldRequested {
				o.wounds[id] = seeds.Index
			}
		}
	}
	c.pollShards()
	if c.w.Chance(30) {
		c.w.At(c.w.UpTo(600_000), c.replace)
	}
}

// sibling returns the auditor of a new shard. Its log continues the indexes of shard 0, so the books stay valid.
func (g *group) sibling(seeds *txn.Seeds, s uint32) *group {
	o := newGroup(g.c, int(s))
	o.committed, o.committedIn = slices.Clone(g.committed), make([]uint64, len(g.committed))
	o.books, o.said, o.rolls, o.copies = g.books, g.said, g.rolls, g.copies
	o.latest = &config{voters: g.latest.voters}
	o.seeds, o.firstVoters = seeds, o.latest
	o.oracle = o.firstState()
	return o
}

// firstState returns the state from which the shard's log starts.
func (g *group) firstState() *txn.State {
	switch {
	case g.seeds != nil:
		return g.c.w.LoadSeed(g.seeds, uint32(g.shard))
	case g.c.growth != nil:
		return txn.New(0, 1)
	}
	return txn.New(uint32(g.shard), uint32(len(g.c.groups)))
}

// ---- the nodes

// noteGrowth schedules the restart of a node whose replica has applied GROW, or has loaded a later snapshot.
func (r *replica) noteGrowth() {
	c, n, seeds := r.g.c, r.n, r.sh.State().TakeSeeds()
	if !r.sh.Outgrown() || n.outgrownIn == n.life {
		return
	}
	n.outgrownIn = n.life
	if seeds == nil {
		c.w.Hit(GrewBySnapshot)
	}
	// A slow node can win an election before it restarts.
	n.later(c.w.UpTo(sim.Pick[int64](c.w.Dice, 100_000, 100_000, 2_000_000)), false, func() {
		if c.w.Chance(20) {
			c.w.Hit(CrashedBeforeSeeds)
			n.restart(c.around(c.opt.DownUs))
			return
		}
		n.restartGrown(seeds)
	})
}

// restartGrown restarts the node with all shards. If seeds is nil, its new replicas start empty.
func (n *node) restartGrown(seeds *txn.Seeds) {
	c := n.c
	n.restart(c.w.UpTo(200_000))
	n.shards = len(c.groups)
	for _, g := range c.groups[1:] {
		if !g.firstVoters.has(n.id) || g.removed[n.id] {
			continue
		}
		r := newReplica(n, g, nil)
		n.reps[g.shard] = r
		if seeds != nil {
			r.term, r.first, r.firstT = seeds.Term, seeds.Index, seeds.Term
			r.storeSeed(seeds, configAt{seeds.Index, g.firstVoters})
		}
	}
	// Shard 0 keeps its log. Without its seed, it replays GROW.
	if r := n.reps[0]; r != nil && seeds != nil && r.snap.index < seeds.Index && c.w.Chance(60) {
		r.storeSeed(seeds, r.configBefore(seeds.Index))
	}
}

func (r *replica) storeSeed(seeds *txn.Seeds, at configAt) {
	r.snap = saved{index: seeds.Index, term: seeds.Term, config: at.config, configAt: at.index, state: sim.Encode(seeds.States[r.g.shard])}
	r.synced = max(r.synced, seeds.Index)
}

// pollShards periodically passes the highest watermark to the leaders. It also restarts the nodes that lack a replica of
// shard 0. A real node always has one, and so learns of the growth.
func (c *Cluster) pollShards() {
	c.w.At(500_000, func() {
		var highest uint64
		for _, g := range c.groups {
			highest = max(highest, g.oracle.Watermark())
		}
		for _, g := range c.groups {
			if l := g.leader(); l != nil && !l.n.paused {
				l.step(&shard.FollowWatermark{Ms: highest})
			}
		}
		for _, n := range c.nodes {
			if n.up && n.shards == 1 && !c.groups[0].latest.has(n.id) {
				n.restartGrown(nil)
			}
		}
		c.pollShards()
	})
}

package cluster

import (
	"fmt"
	"strconv"

	"github.com/assent-tx/assent/internal/node/cluster/placement"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// In a run with zones, the real planner chooses the voters while the cluster grows, and whole zones are cut off.
// Every shard must keep a voter in each zone, and elect a leader while any one zone is cut off.

const zoneCount = 3

// The situations that a batch of runs with zones must reach.
var (
	zoneSituations sim.Situations

	MovedWithinZone = zoneSituations.New("voter replaced by the planner")
	ZoneCutOff      = zoneSituations.New("zone cut off")
	LedWithoutZone  = zoneSituations.New("shard led while a zone is cut off")
)

// RunZones runs one seed on three to nine nodes in three zones.
func RunZones(seed uint64, lines *sim.Lines) sim.Result {
	opt := sessions.Options{Transactions: 60, Clients: 3, Services: 2, Keys: 3, Shards: 2 + int(seed%3), NoPct: 2, CalmAtUs: 40_000_000}
	r := sessions.RunOn(seed, opt, lines, func(w *sessions.World) sessions.Cluster {
		o := Swarm(w.Dice)
		o.Nodes, o.Replicas, o.ReplaceEveryUs = zoneCount+w.IntN(4), 3, 0
		o.Grow, o.MemberEveryUs = o.Nodes+3, 0
		quiet := seed%2 == 0 // only without other faults must a leader be elected in time
		if quiet {
			o = Options{
				Nodes: o.Nodes, Grow: o.Grow, Replicas: o.Replicas, Retained: o.Retained, PreVote: true, Lease: true,
				DelayUs: o.DelayUs, SyncUs: o.SyncUs, ApplyUs: o.ApplyUs, QueueUs: o.QueueUs,
			}
		}
		z := &zoned{Cluster: &Cluster{w: w, opt: o}, quiet: quiet}
		z.start()
		return z.Cluster
	})
	return r.Judged()
}

// zoned adds zones, a balancer and zone outages to a Cluster.
type zoned struct {
	*Cluster
	quiet bool
	zones []int      // by node
	want  [][]string // the desired voters, by shard
}

func memberID(node int) string { return strconv.Itoa(node) } // there are at most nine, so the ids sort like the nodes

func nodeIDs(members []string) (nodes []int) {
	for _, id := range members {
		nodes = append(nodes, int(id[0]-'0'))
	}
	return nodes
}

func (z *zoned) start() {
	for i := range z.opt.Grow {
		z.zones = append(z.zones, z.w.IntN(zoneCount))
		if i < zoneCount {
			z.zones[i] = i
		}
	}
	var founders []placement.Member
	for i := range z.opt.Nodes {
		founders = append(founders, placement.Member{ID: memberID(i), Up: true, Zone: fmt.Sprint(z.zones[i])})
	}
	z.want = placement.InitialVoters(founders, z.w.Options().Shards, z.opt.Replicas)
	z.found(func(shard int) []int { return nodeIDs(z.want[shard]) })
	z.every(300_000, func() {
		if len(z.nodes) < z.opt.Grow {
			z.addNode().start()
		}
	})
	z.every(30_000, z.balance)
	z.w.At(z.around(700_000), z.cutOffZone)
}

// balance takes the planner's next steps, and checks that every shard of the usual size has a voter in each zone. A
// shard has one more voter for a moment during a move.
func (z *zoned) balance() {
	v := placement.View{Replicas: z.opt.Replicas, Registry: uint32(len(z.groups))} // the simulator has no registry learners
	for _, n := range z.nodes {
		v.Members = append(v.Members, placement.Member{ID: memberID(n.id), Up: n.up && !z.minority[n.id], Zone: fmt.Sprint(z.zones[n.id])})
	}
	for _, g := range z.groups {
		r := g.leader()
		if r == nil || r.n.paused {
			return
		}
		cfg := r.config()
		s := placement.Shard{ID: uint32(g.shard), Leader: memberID(r.n.id), Want: z.want[g.shard]}
		zones := map[int]bool{}
		for _, id := range cfg.voters {
			s.Voters, zones[z.zones[id]] = append(s.Voters, memberID(id)), true
		}
		if len(cfg.voters) == z.opt.Replicas && len(zones) < zoneCount {
			z.w.Fail("%s: the voters %v are in only %d zones; the nodes' zones are %v", r, cfg.voters, len(zones), z.zones)
		}
		for _, id := range cfg.learners {
			s.Learners = append(s.Learners, memberID(id))
		}
		for _, id := range cfg.others(r.n.id) {
			if r.match[id]+3 >= r.commit {
				s.CaughtUp = append(s.CaughtUp, memberID(id))
			}
		}
		v.Shards = append(v.Shards, s)
	}
	for _, step := range placement.Next(v) {
		z.take(step)
	}
}

func (z *zoned) take(step placement.Step) {
	change := func(shard uint32, member string, next func(*config, *node) *config) {
		g, n := z.groups[shard], z.nodes[nodeIDs([]string{member})[0]]
		if r := g.leader(); r != nil && g.mayReconfigure(r) && n.up && !g.removed[n.id] {
			r.change(next(r.config(), n))
		}
	}
	switch s := step.(type) {
	case placement.Place:
		z.want[s.Shard] = s.Voters
	case placement.AddLearner:
		change(s.Shard, s.Member, func(cfg *config, n *node) *config {
			if n.reps[s.Shard] == nil {
				n.reps[s.Shard] = newReplica(n, z.groups[s.Shard], nil)
				n.reps[s.Shard].start()
			}
			return cfg.with(-1, n.id)
		})
	case placement.Promote:
		change(s.Shard, s.Member, func(cfg *config, n *node) *config { return cfg.with(n.id, -1) })
	case placement.Remove:
		change(s.Shard, s.Member, func(cfg *config, n *node) *config {
			z.w.Hit(MovedWithinZone)
			return cfg.without(n.id)
		})
	case placement.Transfer:
		if r := z.groups[s.Shard].leader(); r != nil {
			r.handOver()
		}
	}
}

// zoneOutageUs leaves time for several rounds of elections.
const zoneOutageUs = 12 * electionUs

// cutOffZone separates one zone from the others for a while, and then schedules the next outage.
func (z *zoned) cutOffZone() {
	if z.w.Calm() {
		return
	}
	lost := z.w.IntN(zoneCount)
	z.w.Line("zone %d is cut off", lost)
	z.w.Hit(ZoneCutOff)
	z.join()
	z.minority = map[int]bool{}
	for _, a := range z.nodes {
		z.minority[a.id] = z.zones[a.id] == lost
		for _, b := range z.nodes {
			z.cut[a.id][b.id] = (z.zones[a.id] == lost) != (z.zones[b.id] == lost)
		}
	}
	z.splits++
	split := z.splits
	z.w.At(zoneOutageUs, func() {
		if z.splits == split {
			z.expectLeaders()
			z.join()
		}
		z.w.At(z.around(700_000), z.cutOffZone)
	})
}

// expectLeaders checks that each shard has a leader outside the zone that is cut off, unless it is in the middle of a move.
func (z *zoned) expectLeaders() {
	for _, g := range z.groups {
		led, moving := false, false
		for _, n := range z.nodes {
			if r := n.reps[g.shard]; r != nil && r.sh != nil && !z.minority[n.id] {
				led = led || r.role == leader || r.leader >= 0 && !z.minority[r.leader]
				moving = moving || r.config() != nil && len(r.config().voters) > z.opt.Replicas
			}
		}
		switch {
		case led:
			z.w.Hit(LedWithoutZone)
		case z.quiet && !moving:
			z.w.Fail("shard %d has no leader without one zone; the nodes' zones are %v", g.shard, z.zones)
		}
	}
}

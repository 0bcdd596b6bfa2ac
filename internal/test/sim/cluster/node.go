package cluster

import (
	"fmt"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// node is one process, which hosts replicas of some of the shards.
type node struct {
	c       *Cluster
	id      int
	life    int // changes at each crash and start; events of an earlier life are ignored
	up      bool
	gone    bool // permanently lost, along with its data directory
	paused  bool
	backlog []job // events queued while paused
	reps    []*replica
	belief  []int // presumed leader of each shard
	slowUs  int64 // maximum extra delay of incoming Raft messages

	shards     int // the number that its data directory has
	outgrownIn int // the life in which it last saw that the cluster has grown

	offsetUs, ppm, wallMs int64 // monotonic clock offset and drift, and wall clock offset
}

type job struct {
	log bool // the event belongs to Raft
	do  func()
}

func (n *node) String() string { return fmt.Sprintf("n%d", n.id) }

func (n *node) mono() int64 {
	now := n.c.w.NowUs()
	return 1 + n.offsetUs + now + now/1_000_000*n.ppm + now%1_000_000*n.ppm/1_000_000
}

func (n *node) time() shard.Time {
	return shard.Time{MonoUs: n.mono(), WallMs: uint64(sim.StartMs + n.c.w.NowUs()/1000 + n.wallMs)}
}

// do runs a function in the process. The function is dropped if that life of the process has ended, and
// deferred if the process is paused.
func (n *node) do(life int, log bool, do func()) {
	switch {
	case n.life != life || !n.up:
	case n.paused:
		n.backlog = append(n.backlog, job{log, do})
	default:
		do()
	}
}

func (n *node) later(delayUs int64, log bool, do func()) {
	life := n.life
	n.c.w.At(delayUs, func() { n.do(life, log, do) })
}

// pause models SIGSTOP. Events are queued until the node resumes.
func (n *node) pause(forUs int64) {
	if !n.up || n.paused {
		return
	}
	n.c.w.Line("%s is paused", n)
	n.paused = true
	life := n.life
	n.c.w.At(forUs, func() {
		if n.life == life {
			n.goOn()
		}
	})
}

// goOn models SIGCONT. Raft events are delayed more than others, so a shard may act on stale leadership
// before it learns of the new leader.
func (n *node) goOn() {
	if !n.paused {
		return
	}
	n.c.w.Line("%s resumes", n)
	n.paused = false
	backlog := n.backlog
	n.backlog = nil
	lag := n.c.w.UpTo(60_000)
	for _, j := range backlog {
		delay := n.c.w.UpTo(2_000)
		if j.log {
			delay = lag + n.c.w.UpTo(10_000)
		}
		n.later(delay, j.log, j.do)
	}
}

// crash kills the process. Unsynced log entries may be lost.
func (n *node) crash() {
	if !n.up {
		return
	}
	n.c.w.Line("%s crashes", n)
	n.c.w.Hit(sessions.Crashed)
	n.up, n.paused, n.backlog = false, false, nil
	n.life++
	for _, r := range n.reps {
		if r != nil {
			r.crash()
		}
	}
}

func (n *node) start() {
	if n.up || n.gone {
		return
	}
	n.c.w.Line("%s starts", n)
	n.up = true
	n.life++
	for _, r := range n.reps {
		if r != nil {
			r.start()
		}
	}
}

// restart crashes the node and starts it again after downUs.
func (n *node) restart(downUs int64) {
	n.crash()
	life := n.life
	n.c.w.At(downUs, func() {
		if n.life == life {
			n.start()
		}
	})
}

// leaderOf returns the node that n believes to lead the shard.
func (n *node) leaderOf(shard int) int {
	if r := n.reps[shard]; r != nil && r.leader >= 0 {
		return r.leader
	}
	return n.belief[shard]
}

// ---- the network between nodes

// send delivers a message to another node. The message may be lost, duplicated or delayed.
func (c *Cluster) send(from *node, to int, log bool, do func(*node)) {
	w := c.w
	if to < 0 || to >= len(c.nodes) || c.cut[from.id][to] {
		return
	}
	n := c.nodes[to]
	for range w.Copies(c.opt.LossPct, c.opt.DoublePct) {
		delay := 50 + w.UpTo(c.opt.DelayUs)
		if log && !w.Calm() {
			delay += w.UpTo(n.slowUs)
		}
		if w.Chance(c.opt.LatePct) {
			delay = c.late(w.UpTo(c.opt.LateUs))
		}
		w.At(delay, func() {
			if c.cut[from.id][to] || !n.up { // messages in flight are lost when the link is cut
				return
			}
			n.do(n.life, log, func() { do(n) })
		})
	}
}

// ---- partitions

type partition uint8

const (
	cutFull partition = iota
	cutMinority
	cutBridge
	cutOneWay
)

// split partitions the network for a random time.
func (c *Cluster) split(kind partition) {
	w := c.w
	nodes := c.alive()
	if len(nodes) < 2 {
		return
	}
	w.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	side := map[int]int{}
	half := 1 + w.IntN(len(nodes)-1)
	for i, n := range nodes {
		switch kind {
		case cutFull:
			side[n.id] = i
		case cutBridge:
			side[n.id] = 1 + i%2
			if i == 0 {
				side[n.id] = 0 // the bridge is connected to both halves
			}
		case cutMinority:
			if i < min(half, (len(nodes)-1)/2) || i == 0 && len(nodes) == 2 {
				side[n.id] = 1
			}
		case cutOneWay:
			if i < half {
				side[n.id] = 1
			}
		}
	}
	c.w.Line("partition %d: %v", kind, side)
	c.join()
	for _, a := range nodes {
		for _, b := range nodes {
			switch x, y := side[a.id], side[b.id]; {
			case x == y, kind == cutBridge && (x == 0 || y == 0), kind == cutOneWay && x == 0:
			default:
				c.cut[a.id][b.id] = true
			}
		}
	}
	c.w.Hit([]sim.Situation{
		cutFull: PartitionFull, cutMinority: PartitionMinority, cutBridge: PartitionBridge, cutOneWay: PartitionOneWay,
	}[kind])
	c.minority = map[int]bool{}
	if kind == cutMinority {
		for id, s := range side { // order does not matter: a set
			c.minority[id] = s == 1
		}
	}
	c.splits++
	n := c.splits
	w.At(50_000+w.UpTo(c.opt.SplitUs), func() {
		if c.splits == n {
			c.w.Line("partition ends")
			c.join()
		}
	})
}

// join ends a partition.
func (c *Cluster) join() {
	c.minority = nil
	for i := range c.cut {
		for j := range c.cut[i] {
			c.cut[i][j] = false
		}
	}
}

func (c *Cluster) alive() []*node {
	var nodes []*node
	for _, n := range c.nodes {
		if !n.gone {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

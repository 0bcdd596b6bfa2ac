package actions

import (
	"fmt"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// world is the state of one run.
type world struct {
	sim.World
	opt Options

	log         wal
	nodes       [2]*node
	services    []*service
	jobs        []*job
	byID        map[txnid.ID]*job
	incarnation uint32 // incremented by each restore
	healed      bool   // fault injection has stopped

	lastToken shard.Token
	waiting   map[shard.Token]func(*shard.Reply)

	audit auditor
}

// Run runs one seed.
func Run(seed uint64, lines *sim.Lines) sim.Result { return run(seed, Swarm(seed), lines) }

// RunRestores runs one seed in which the backups catch many undecided transactions.
func RunRestores(seed uint64, lines *sim.Lines) sim.Result {
	return run(seed, restoreSwarm(seed), lines)
}

// RunClocks runs one seed in which leaders' clocks jump and are corrected.
func RunClocks(seed uint64, lines *sim.Lines) sim.Result { return run(seed, clockSwarm(seed), lines) }

func newWorld(seed uint64, opt Options, lines *sim.Lines) *world {
	return &world{
		World:       sim.NewWorld(seed, 29, lines),
		opt:         opt,
		incarnation: 1,
		byID:        map[txnid.ID]*job{},
		waiting:     map[shard.Token]func(*shard.Reply){},
	}
}

func run(seed uint64, opt Options, lines *sim.Lines) sim.Result {
	w := newWorld(seed, opt, lines)
	res := w.Run(w.live)
	if res.Failure != "" {
		res.Failure += fmt.Sprintf("\n%+v", w.opt)
	}
	return res
}

// start starts the services and the nodes. No node leads yet.
func (w *world) start() {
	w.log = newLog(w)
	w.audit = newAuditor(w)
	for i := range 4 {
		w.services = append(w.services, newService(w, i))
	}
	for i := range w.nodes {
		w.nodes[i] = newNode(w, i)
		w.nodes[i].start()
	}
}

// live drives the whole run. It injects faults while clients arrive and for a while afterwards, then runs
// without faults until everything has ended.
func (w *world) live() {
	w.start()
	w.log.elect(0)
	w.again(w.opt.CrashUs, w.crash)
	w.again(w.opt.DeposeUs, w.depose)
	w.again(w.opt.ClockJumpUs, w.jumpClock)
	w.again(w.opt.SilentUs, func() { sim.Pick(w.Dice, w.services...).hush(10 * second) })
	w.again(w.opt.DownUs, func() { sim.Pick(w.Dice, w.services...).downUs = w.NowUs() + w.Around(10*second) })
	w.again(5*second, w.operator)
	w.planRestore()
	for i := range w.opt.Jobs {
		w.At(int64(i)*w.opt.EveryUs+w.UpTo(w.opt.EveryUs), w.begin)
	}
	w.RunUntil(int64(w.opt.Jobs)*w.opt.EveryUs + 20*second + w.UpTo(3*minute))
	w.healed = true
	for _, n := range w.nodes {
		if n.Shard == nil {
			n.start()
		}
	}
	w.log.elect(w.IntN(2))
	w.drain()
	w.audit.final()
}

// drain runs a healed world until no work is left and no delayed call can arrive. A delayed response can contradict a
// settlement, and so reopen a hazard that the operator has resolved. The operator then returns.
func (w *world) drain() {
	for end := w.NowUs() + 30*minute; ; {
		for !w.audit.settled() && w.NowUs() < end {
			w.RunUntil(w.NowUs() + 10*second)
			w.operator()
		}
		w.RunUntil(w.NowUs() + 6*minute)
		if w.audit.settled() || w.NowUs() >= end {
			return
		}
	}
}

// again runs do at random intervals until the world heals.
func (w *world) again(everyUs int64, do func()) {
	if everyUs == 0 {
		return
	}
	w.At(w.Around(everyUs), func() {
		if !w.healed {
			do()
			w.again(everyUs, do)
		}
	})
}

// strike may inject a fault while a proposal is in flight.
func (w *world) strike(n *node) {
	if w.healed || !w.Chance(w.opt.StrikePct) {
		return
	}
	do := sim.Pick(w.Dice, n.crash, w.depose, n.failAppends)
	n.Later(w.UpTo(w.opt.AppendUs), do)
}

func (w *world) crash() {
	if n := w.nodes[w.IntN(2)]; n.Shard != nil {
		n.crash()
	}
}

// depose starts a new term with either node as its leader. The previous leader finds out late.
func (w *world) depose() {
	if to := w.IntN(2); w.nodes[to].Shard != nil {
		w.Hit(Deposed)
		w.log.elect(to)
	}
}

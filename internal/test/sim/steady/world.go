package steady

import (
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// world is the state of one run.
type world struct {
	sim.World
	opt Options

	nodes     []*node
	services  []*service
	silent    int  // index of the unresponsive service; -1 if none
	epoch     int  // part of the keys, so that work from before or during the fault blocks no later work
	away      int  // the shard whose node is down; -1 if none
	silence   bool // clients have stopped starting transactions
	jobs      map[txnid.ID]*job
	lastToken shard.Token

	incarnation uint32
	lastID      uint64

	audit auditor
}

// Run runs one seed.
func Run(seed uint64, opt Options, lines *sim.Lines) Report {
	w := &world{World: sim.NewWorld(seed, 13, lines), opt: opt, silent: -1, away: -1, incarnation: 1, jobs: map[txnid.ID]*job{}}
	w.audit = newAuditor(w)
	res := w.Run(w.live)
	r := w.audit.report
	if res.Failure == "" && len(w.audit.problems) > 0 {
		res.Failure = fmt.Sprintf("seed %d: %s\n%+v", seed, strings.Join(w.audit.problems, "\n"), r.Slices)
	}
	if res.Failure != "" {
		res.Failure += fmt.Sprintf("\n%+v", opt)
	}
	r.Result = res
	return r
}

// live drives the whole run: a calm phase, the fault, another calm phase, and the final checks.
func (w *world) live() {
	opt := &w.opt
	for i := range opt.Services {
		w.services = append(w.services, newService(w, i))
	}
	for i := range opt.Shards {
		w.nodes = append(w.nodes, newNode(w, i))
	}
	if opt.LateUs == 0 {
		w.clocksGoWrong()
	} else {
		w.At(opt.LateUs, w.clocksGoWrong)
	}
	if opt.BackupUs > 0 {
		w.register()
		w.At(opt.BackupUs, w.backUp)
	}
	w.At(0, w.arrivals)
	w.At(opt.CalmUs/4, w.contest)
	w.pass(opt.CalmUs)
	w.trouble()
	w.pass(opt.TroubleUs)
	w.clearFaults()
	w.pass(opt.CalmUs)
	w.silence = true
	w.audit.settled()
}

// trouble starts the fault.
func (w *world) trouble() {
	w.epoch++
	for _, j := range w.jobs { // order does not matter: jobs are independent
		j.hurt = true // any job in flight may involve the faulty part
	}
	if w.opt.Silent {
		w.silent = w.IntN(len(w.services))
		w.Hit(ServiceSilent)
	}
	if w.opt.Away && len(w.nodes) > 1 {
		w.away = w.IntN(len(w.nodes))
		w.nodes[w.away].stop()
		w.Hit(ShardAway)
	}
}

func (w *world) clocksGoWrong() {
	for i, ahead := range w.opt.ClockMs {
		w.nodes[i].AheadMs = ahead
		switch {
		case ahead > 0:
			w.Hit(ClockAhead)
		case ahead < 0:
			w.Hit(ClockBehind)
			w.audit.slowedUs = w.NowUs()
		}
	}
}

// clearFaults repairs the fault and corrects all clocks.
func (w *world) clearFaults() {
	w.epoch++
	w.audit.mended()
	if w.silent >= 0 {
		w.services[w.silent].backUs = w.NowUs()
		w.silent = -1
	}
	if w.away >= 0 {
		w.nodes[w.away].start()
		w.away = -1
	}
	for _, n := range w.nodes {
		if n.AheadMs != 0 {
			w.Hit(ClockSetRight)
		}
		n.AheadMs = 0
	}
}

// ---- work

// job is a transaction that a client wants to run.
type job struct {
	id       txnid.ID
	begunUs  int64
	over     bool // its client has received a response
	unsure   bool // a restore may have lost it
	services []*service
	needs    []lock.Need
	readOnly bool
	onePhase bool
	hurt     bool // it involves the faulty part
	own      bool // its id uses the client's own clock
	followed bool // it has since switched to the time that the coordinator reported
	done     func()

	contested bool // part of a contest; its messages are never lost and its calls are fast

	committed, rolledBack int // number of services that committed and rolled back
}

// arrivals begins a transaction and schedules the next arrival.
func (w *world) arrivals() {
	if w.silence {
		return
	}
	w.begin(w.newJob())
	every := w.opt.EveryUs
	if w.opt.BurstUs > 0 && w.NowUs() > w.opt.BurstUs {
		every = 100 * ms
	}
	w.At(every/2+w.UpTo(every), w.arrivals)
}

// newJob returns a job that uses keys at one or two services. A job that involves the faulty part uses
// private keys at the healthy services too, because any other job that needed the same key would block.
func (w *world) newJob() *job {
	j := &job{readOnly: w.IntN(5) == 0, own: w.Chance(w.opt.OwnPct)}
	first := w.anyService(w.Chance(w.opt.TroublePct))
	j.services = append(j.services, first)
	if second := w.anyService(false); second != first && w.IntN(3) > 0 {
		j.services = append(j.services, second)
	}
	j.hurt = slices.ContainsFunc(j.services, w.inTrouble)
	for _, s := range j.services {
		group, key := w.IntN(w.opt.Groups), w.IntN(20)
		n := lock.Need{Key: fmt.Sprintf("%s/e%dg%d/k%d", s.name, w.epoch, group, key), Mode: lock.X}
		switch {
		case j.hurt:
			n.Key = fmt.Sprintf("%s/hurt%d", s.name, w.lastID) // unique, or they would wait for each other
		case w.IntN(10) == 0: // lock a parent and all keys below it
			n.Key = fmt.Sprintf("%s/e%dg%d", s.name, w.epoch, group)
		}
		if j.readOnly {
			n.Mode = lock.S
		}
		j.needs = append(j.needs, n)
	}
	j.onePhase = len(j.services) == 1 && w.IntN(2) == 0
	return j
}

// inTrouble reports whether a service is affected by the fault: it is unresponsive, its lock shard is
// down, or it has only just recovered and its backlog may keep it from accepting new work.
func (w *world) inTrouble(s *service) bool {
	return s.index == w.silent || s.home == w.away || s.backUs > 0 && w.NowUs() < s.backUs+10*second
}

// anyService returns a random service that is or is not affected by the fault, as requested. If there is
// none, it returns an arbitrary service.
func (w *world) anyService(inTrouble bool) *service {
	from := w.IntN(len(w.services))
	for i := range w.services {
		if s := w.services[(from+i)%len(w.services)]; w.inTrouble(s) == inTrouble {
			return s
		}
	}
	return w.services[from]
}

// contest has clients of all shards contend repeatedly for one key. Transactions must be served in the
// order in which they began, however wrong the clocks were before they were corrected.
func (w *world) contest() {
	if w.silence {
		return
	}
	w.At(w.opt.CalmUs, w.contest)
	s := w.anyService(false)
	sameTime := !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.AheadMs != 0 })
	if !sameTime || w.inTrouble(s) {
		return
	}
	c := &contest{restarts: w.Met[Restarted]}
	for range rivals {
		left := 8
		var next func()
		next = func() {
			left--
			if left < 0 {
				return
			}
			at := c.begins()
			w.begin(&job{
				services: []*service{s}, needs: []lock.Need{{Key: fmt.Sprintf("%s/contested%d", s.name, w.epoch), Mode: lock.X}}, contested: true,
				done: func() { w.audit.contested(c, at); next() },
			})
		}
		w.At(w.UpTo(ms), next)
	}
}

// pass advances virtual time by forUs.
func (w *world) pass(forUs int64) { w.RunUntil(w.NowUs() + forUs) }

// until advances virtual time until so returns true, for at most forUs. It reports whether that happened.
func (w *world) until(forUs int64, so func() bool) bool {
	for end := w.NowUs() + forUs; w.NowUs() < end; w.pass(second) {
		if so() {
			return true
		}
	}
	return so()
}

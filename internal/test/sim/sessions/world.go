// Package sessions simulates clients that run interactive and one-shot transactions against the real
// core. The modelled log crashes and changes leaders, participants lose their unprepared work, and the
// network loses, duplicates and delays messages. With several shards, each has its own log and crashes
// independently, and the messages between them are equally unreliable. A run is determined by one seed
// and executes in virtual time on one goroutine.
//
// Transactions append to lists and read lists. The history that clients observe must be strictly
// serializable (internal/test/support/check). It must also be reproduced by replaying the committed transactions in
// the order of their decisions (internal/test/support/check/replay). With several shards, that is the order in which
// the decisions became durable, because locks are held until then. At the end, every transaction must have
// ended, no lock may be held, and the lists must contain exactly what was committed. The checkers ignore only
// the order of adjacent appends that commute.
package sessions

import (
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/support/check"
	"github.com/assent-tx/assent/internal/test/support/check/linear"
	"github.com/assent-tx/assent/internal/test/support/check/replay"
)

// Options configures a run. Each percentage is a probability per opportunity.
type Options struct {
	Transactions int // number of transactions that clients begin, excluding retries
	Shards       int // 0 means one to three, depending on the seed
	Clients      int
	Services     int
	Keys         int // per service
	CrashPct     int // per log append: the coordinator crashes
	LosePct      int // per message: it is lost
	DoublePct    int
	RestartPct   int   // per call: the participant restarts and loses its unprepared work
	NoPct        int   // per prepare: the participant votes no
	SilentPct    int   // per step: the client dies
	SettlePct    int   // per unacknowledged branch: an operator settles it
	CommutePct   int   // per append: it locks its key in mode C
	CalmAtUs     int64 // latest time at which faults stop; 0 means when all work is done
	LocksOff     bool  // planted bug: clients lock keys that no other client uses
	Trusting     bool  // participants do not check fencing tokens
	KeyWaiters   int   // limit on waiters per key; 0 means the default
	Open         int   // limit on open transactions; 0 means the default
	Moves        bool  // a service is repeatedly removed and registered with different partitions
}

// DefaultOptions returns options with moderate rates of the common faults.
func DefaultOptions() Options {
	return Options{
		Transactions: 120,
		Clients:      6,
		Services:     2,
		Keys:         3,
		CrashPct:     1,
		LosePct:      3,
		DoublePct:    3,
		RestartPct:   1,
		NoPct:        2,
		SilentPct:    1,
		SettlePct:    3,
	}
}

// Crowded returns o, modified for one seed in ten to have more clients, services and waiters than the
// limits allow.
func (o Options) Crowded(seed uint64) Options {
	if seed%10 == 7 {
		o.Clients, o.Services, o.KeyWaiters, o.Open = 4*o.Clients, 12, 2, 8
	}
	return o
}

// Report is the result of a run together with the findings of the history checkers.
type Report struct {
	sim.Result
	Anomalies []check.Anomaly
	Replay    []string         // differences found by replaying the commits in decision order
	Locks     []linear.Problem // keys that two transactions held at once in conflicting modes
}

// Judged returns the run's result, marked as failed if any history checker found a violation.
func (r *Report) Judged() sim.Result {
	var wrong []string
	for _, a := range r.Anomalies {
		wrong = append(wrong, a.Kind+": "+a.Text)
	}
	wrong = append(wrong, r.Replay...)
	for _, p := range r.Locks {
		wrong = append(wrong, p.Object+": "+p.Text)
	}
	return judged(r.Result, wrong)
}

func judged(r sim.Result, wrong []string) sim.Result {
	if r.Failure == "" && len(wrong) > 0 {
		r.Failure = fmt.Sprintf("seed %d: %s", r.Seed, strings.Join(wrong, "\n"))
	}
	return r
}

// Cluster is the system that the clients of a World use: the coordinators of all its shards.
type Cluster interface {
	// Ask sends a request about a transaction. It calls answer exactly once, with nil if the client has
	// given up.
	Ask(id txnid.ID, ev func(shard.Token) shard.Event, answer func(*shard.Reply))
	// Committed reports whether a transaction has committed and ended according to the log.
	Committed(id txnid.ID) bool
	// Home returns the state of a transaction's home shard, after all its committed entries.
	Home(id txnid.ID) *txn.State
	// Duplicated reports whether the network has sent a copy of a transaction's submission.
	Duplicated(id txnid.ID) bool
	// Heal stops all faults that the cluster itself injects.
	Heal()
	// Quiet reports whether every shard has a leader and no transaction is open or holds a lock.
	Quiet() bool
	// Audit fails the run if the cluster's final state is incorrect.
	Audit()
	// String returns a human-readable description of the cluster's state.
	String() string
}

// World is the state of one run: its clients, its participants, and one event queue ordered by virtual
// time. A violated invariant panics.
type World struct {
	sim.World
	opt    Options
	calm   bool // fault injection has stopped
	parts  []*part
	users  []*user
	report Report

	cluster   Cluster
	registrar *registrar // nil if no service is ever registered
	lastToken shard.Token
	lastID    uint64
	history   check.Recorder
	locks     linear.Locks
	// decided lists the commits of all shards in the order in which they became durable: in the log, or
	// at the participant for a one-phase transaction.
	decided []replay.Decision
	sealed  map[txnid.ID]bool // the client has requested the commit
	values  int64
	budget  int
}

// newWorld creates the world and the participants for a seed.
func newWorld(seed uint64, opt Options, lines *sim.Lines) *World {
	w := &World{World: sim.NewWorld(seed, 7, lines), opt: opt, budget: opt.Transactions, sealed: map[txnid.ID]bool{}}
	if w.opt.Shards == 0 {
		w.opt.Shards = []int{1, 3, 2}[seed%3]
	}
	for i := range opt.Services {
		w.parts = append(w.parts, newPart(w, fmt.Sprintf("s%d", i)))
	}
	return w
}

// Run runs one seed.
func Run(seed uint64, opt Options, lines *sim.Lines) Report { return RunOn(seed, opt, lines, alone) }

// RunOn is like Run but uses the Cluster that build returns.
func RunOn(seed uint64, opt Options, lines *sim.Lines, build func(*World) Cluster) Report {
	w := newWorld(seed, opt, lines)
	w.report.Result = w.Run(func() { w.work(build) })
	return w.report
}

// work drives the whole run.
func (w *World) work(build func(*World) Cluster) {
	w.cluster = build(w)
	if w.opt.Moves {
		w.registrar = &registrar{w: w, all: map[string][]registration{}}
		w.registrar.found()
	}
	for i := range w.opt.Clients {
		u := &user{w: w, process: i}
		w.users = append(w.users, u)
		w.At(w.UpTo(1000), u.next)
	}
	w.until(func() bool { return w.budget <= 0 && w.idle() || w.late() }, 3_600_000_000)
	w.heal()
	w.until(func() bool { return w.idle() && w.cluster.Quiet() }, 3_600_000_000)
	if w.registrar != nil {
		w.registrar.settle()
		w.until(func() bool { return w.idle() && w.cluster.Quiet() }, 600_000_000)
	}
	last := &user{w: w, process: 1_000_000}
	for _, appends := range []bool{true, false} {
		last.touchAll(appends)
		w.until(func() bool { return !last.busy && w.cluster.Quiet() }, 600_000_000)
		if last.process != 1_000_000 {
			w.Fail("the outcome of the last transaction is unknown")
		}
	}
	w.audit()
}

// UpTo returns a uniform value in [0, us]. Unlike sim.Dice.UpTo it also draws if us is 0, so that
// disabling a feature of a cluster run does not shift the remaining random sequence.
func (w *World) UpTo(us int64) int64 { return w.Int64N(us + 1) }

// Chance returns true with a probability of pct percent, and always false once the world is calm. Like
// UpTo, it also draws if pct is 0.
func (w *World) Chance(pct int) bool { return !w.calm && w.IntN(100) < pct }

func (w *World) until(done func() bool, withinUs int64) {
	for end := w.NowUs() + withinUs; !done(); {
		if !w.Next() {
			w.Fail("stalled with no pending events: %s", w.describe())
		}
		if w.NowUs() > end {
			w.Fail("timed out: %s", w.describe())
		}
	}
}

func (w *World) describe() string {
	busy := 0
	for _, u := range w.users {
		if u.busy {
			busy++
		}
	}
	text := fmt.Sprintf("%d users busy, budget %d\n", busy, w.budget)
	return text + w.cluster.String()
}

// late reports whether the period of fault injection is over.
func (w *World) late() bool { return w.opt.CalmAtUs > 0 && w.NowUs() >= w.opt.CalmAtUs }

// heal stops all faults and keeps clients from starting new work.
func (w *World) heal() {
	if w.calm {
		return
	}
	w.calm, w.budget = true, 0
	w.cluster.Heal()
}

func (w *World) idle() bool {
	for _, u := range w.users {
		if u.busy {
			return false
		}
	}
	return w.registrar == nil || !w.registrar.busy
}

// newID returns an id with the same home shard as like, or a random home if like is zero. Its timestamp
// is unixMs; 0 means the true current time.
func (w *World) newID(like txnid.ID, unixMs uint64) txnid.ID {
	if unixMs == 0 {
		unixMs = sim.StartMs + uint64(w.NowUs()/1000)
	}
	w.lastID++
	var random [10]byte
	random[0], random[1] = byte(w.IntN(16)), byte(w.IntN(256))
	if !like.IsZero() {
		random[0], random[1] = like[6], like[7]
	}
	for i := range 8 {
		random[9-i] = byte(w.lastID >> (8 * i))
	}
	return txnid.New(unixMs, random)
}

// audit runs the final checks: every transaction has ended, no lock is held, and the lists contain what
// was committed. It also runs the history checkers.
func (w *World) audit() {
	w.cluster.Audit()
	for _, p := range w.parts {
		p.audit()
	}
	txns, err := check.Pair(w.history.Events())
	if err != nil {
		w.Fail("%v", err)
	}
	for i := range txns {
		switch txns[i].Status {
		case check.Committed:
			w.Hit(Committed)
		case check.Aborted:
			w.Hit(Aborted)
		default:
			w.Hit(Unknown)
		}
	}
	final := w.lists()
	replay.Normalize(w.decided, txns, final)
	w.report.Anomalies = check.Check(txns, check.StrictSerializable)
	w.report.Replay = replay.Run(w.decided, txns, final)
	w.report.Locks = w.locks.Check()
	w.Met[Granted] += w.locks.Granted()
}

// lists returns the lists that the participants store.
func (w *World) lists() map[string][]int64 {
	lists := map[string][]int64{}
	for _, p := range w.parts {
		for key, items := range p.items { // order does not matter: keys are independent
			for _, i := range items {
				lists[key] = append(lists[key], i.value)
			}
		}
	}
	return lists
}

// Durable records the effects of an entry that has become durable. It must be called once for every entry
// of every shard, in the order in which the entries became durable.
func (w *World) Durable(effects []txn.Effect) {
	for i := range effects {
		switch e := &effects[i]; e.Kind {
		case txn.EffectDeadlock:
			if e.Txn.Interactive {
				w.Hit(Deadlocked)
			} else {
				w.Hit(Restarted)
			}
		case txn.EffectVerified:
			w.Hit(Verified)
		case txn.EffectRevoked:
			w.Hit(Revoked)
			w.owing(e.Txn)
		case txn.EffectSealed:
			w.sealed[e.ID] = true
		case txn.EffectCycle:
			w.Hit(Deadlocked)
		case txn.EffectStepRepeated:
			w.Hit(Repeated)
		case txn.EffectRequestAgain:
			w.Hit(Yielded)
		case txn.EffectBegan:
			if e.Txn.AgeMs != e.Txn.BeganMs {
				w.Hit(Upgraded)
			}
			if len(e.Txn.Foreign) > 0 {
				w.Hit(Spread)
			}
		case txn.EffectDecided:
			w.Mix(e.Txn.DecidedMs)
			w.owing(e.Txn)
			if e.Txn.Abort == nil {
				if !e.Txn.OnePhase || e.Txn.Branches[0].Status == txn.BranchReadOnly { // otherwise the participant has already decided
					w.decides(e.Txn.ID)
				}
				break
			}
			if why := e.Txn.Abort.Reason; w.sealed[e.ID] && (why == reason.Wounded || why == reason.Deadlock) {
				w.Fail("%s was aborted for an older transaction after it began preparing: %s", e.ID, e.Txn.Abort.Message)
			}
			switch e.Txn.Abort.Reason {
			case "LOCK_TIMEOUT":
				w.Hit(TimedOut)
			case "TIMEOUT":
				w.Hit(Expired)
			case "WOUNDED":
				w.Hit(Wounded)
			case "IDLE_TIMEOUT":
				w.Hit(Idle)
			case "EXECUTION_LOST":
				w.Hit(Lost)
			}
		default: // the final audit covers the other effects
		}
	}
}

// decides records the point at which a transaction commits.
func (w *World) decides(id txnid.ID) {
	w.decided = append(w.decided, replay.Decision{ID: id.String(), Rank: uint64(len(w.decided))})
}

func (w *World) part(service string) *part {
	for _, p := range w.parts {
		if p.name == service {
			return p
		}
	}
	w.Fail("no participant %s", service)
	return nil
}

// Calm reports whether fault injection has stopped.
func (w *World) Calm() bool { return w.calm }

// Options returns the run's options, including the number of shards that the seed chose.
func (w *World) Options() Options { return w.opt }

// SetShards changes the number of shards for which the clients' requests are planned.
func (w *World) SetShards(shards int) { w.opt.Shards = shards }

package actions

import "github.com/assent-tx/assent/internal/test/sim"

// Options configures a run. Times are in virtual microseconds.
type Options struct {
	Jobs, Keys int
	EveryUs    int64 // interval between transactions
	MaxParts   int
	StepsPct   int   // percentage of transactions that are interactive
	ThinkUs    int64 // mean time between their steps
	// PreparedPct is the percentage of transactions that have prepared branches instead of undoable actions.
	PreparedPct int

	// The following fields are percentages.
	RefusePct   int // actions and prepares that are refused
	LossPct     int // requests that are lost, and likewise responses
	DoublePct   int // requests that are duplicated
	LatePct     int // requests that are delayed by up to five minutes
	GoPct       int // clients that disappear
	BreakPct    int // prepared branches that their service ends unilaterally
	StuckPct    int // undos at whose start the service becomes unresponsive for a long time
	GatewayPct  int // retries of do that a gateway rejects, regardless of earlier attempts
	UnusablePct int // actions whose result cannot be stored
	PoisonPct   int // messages that fail or hang until the world heals

	StrikePct int // percentage of proposals that are hit in flight by a crash, an election or a loss

	CrashUs, DeposeUs, SilentUs int64 // mean intervals between these faults; 0 means never
	DownUs                      int64 // mean interval between connection outages; 0 means never
	ClockJumpUs                 int64 // mean interval between requests that meet a wrong clock; 0 means never
	RestoreUs                   int64 // mean time to a backup, and from it to the restore; 0 means never
	SettleUs                    int64 // how long an operator waits before settling; 0 means forever

	ApplyUs, AppendUs, CallTimeoutUs, PreparedUs int64
}

const (
	ms     = int64(1000)
	second = 1000 * ms
	minute = 60 * second
)

// Swarm draws random options for a seed.
func Swarm(seed uint64) Options {
	d := sim.NewDice(seed, 23)
	return Options{
		Jobs: 5 + d.IntN(30), Keys: sim.Pick(d, 1, 3, 50), EveryUs: sim.Pick(d, ms, 100*ms, 3*second), MaxParts: 2 + d.IntN(5),
		RefusePct: d.Pct(60, 30), LossPct: d.Pct(50, 30), DoublePct: d.Pct(50, 50),
		LatePct: d.Pct(50, 15), GoPct: d.Pct(60, 40), BreakPct: d.Pct(40, 50),
		CrashUs: d.Every(50, 200*ms, 20*second), DeposeUs: d.Every(50, 200*ms, 20*second),
		StrikePct: d.Pct(60, 15), SilentUs: d.Every(50, second, minute),
		StuckPct: d.Pct(50, 60),
		SettleUs: d.Every(50, second, 30*second),
		ApplyUs:  sim.Pick(d, ms, 300*ms), AppendUs: sim.Pick(d, 300, 20*ms),
		CallTimeoutUs: sim.Pick(d, 50*ms, second), PreparedUs: sim.Pick(d, 300*ms, 5*second),
		GatewayPct: d.Pct(50, 100), UnusablePct: d.Pct(30, 20), PoisonPct: d.Pct(40, 50),
		DownUs: d.Every(50, 10*ms, 20*second), RestoreUs: d.Every(40, 5*ms, 200*ms) * sim.Pick[int64](d, 1, 100),
		StepsPct: sim.Pick(d, 25, 25, 90), ThinkUs: sim.Pick(d, 50*ms, 50*ms, 300*ms),
	}
}

// restoreSwarm draws options under which transactions queue for few keys at the time of a backup, and finish before
// its restore.
func restoreSwarm(seed uint64) Options {
	o, d := Swarm(seed), sim.NewDice(seed, 31)
	o.Jobs, o.Keys, o.EveryUs, o.AppendUs = 20, 1, 15*ms, 20*ms
	o.RestoreUs, o.PreparedPct = sim.Pick(d, 100*ms, second), sim.Pick(d, 30, 100)
	return o
}

// clockSwarm draws options under which clocks jump, and new leaders inherit delays and timeouts.
func clockSwarm(seed uint64) Options {
	o, d := Swarm(seed), sim.NewDice(seed, 37)
	o.ClockJumpUs, o.DeposeUs = sim.Pick(d, second, 10*second), sim.Pick(d, 2*second, 10*second)
	return o
}

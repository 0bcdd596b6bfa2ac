package cluster

import "github.com/assent-tx/assent/internal/test/sim"

// Options selects the faults of a run and their rates. Times are in virtual microseconds, intervals are
// means, and 0 disables a fault.
type Options struct {
	Nodes, Grow, Replicas int // initial node count, target node count, voters per shard

	LossPct, DoublePct, LatePct, MisroutePct int
	DelayUs, LateUs                          int64

	SyncUs, ApplyUs, QueueUs int64 // delays of a disk sync, of applying entries, and of the proposal queue
	WordUs                   int64 // delay until a shard is notified of a leadership change
	SlowUs                   int64 // extra delay of Raft messages to a slow node
	RefusePct                int   // share of proposals that are rejected
	PreVote, Lease           bool  // Raft features; hashicorp/raft has both
	Trailing                 int   // maximum number of entries retained before a snapshot's index

	CrashEveryUs, RestartAllEveryUs, DownUs int64
	PauseEveryUs, PauseUs                   int64
	SplitEveryUs, SplitUs                   int64
	TransferEveryUs                         int64
	MemberEveryUs, ReplaceEveryUs           int64
	SnapshotEveryUs                         int64
	ClockEveryUs                            int64
	ClockPct                                int   // share of nodes with a wrong clock
	ClockMs                                 int64 // maximum clock error
	AimPct                                  int   // chance of a fault while a decision is in flight

	MeddlePct  int // share of submissions that another client rolls back
	Retained   int
	LockWaitUs int64
}

// Swarm draws random options. Each feature is disabled in a substantial share of the seeds.
func Swarm(d sim.Dice) Options {
	const ms, s = int64(1000), int64(1_000_000)
	o := Options{
		Nodes: sim.Pick(d, 1, 2, 3, 3, 3, 3, 4, 5, 5), Replicas: sim.Pick(d, 3, 3, 5),
		LossPct: d.Pct(60, 6), DoublePct: d.Pct(60, 8), LatePct: d.Pct(50, 3), MisroutePct: d.Pct(40, 10),
		DelayUs: sim.Pick(d, 200, 2*ms, 10*ms), LateUs: sim.Pick(d, 300*ms, 2*s, 15*s),
		SyncUs: sim.Pick(d, 100, 2*ms, 15*ms), ApplyUs: sim.Pick(d, 0, ms, 30*ms), QueueUs: sim.Pick(d, 50, ms, 10*ms),
		WordUs: sim.Pick(d, 0, 10*ms, 300*ms, 2*s), SlowUs: sim.Pick(d, 0, 50*ms, 150*ms),
		RefusePct: d.Pct(30, 2), PreVote: d.Chance(80), Lease: d.Chance(70), Trailing: sim.Pick(d, 0, 3, 20),
		CrashEveryUs: d.Every(60, 200*ms, 4*s), RestartAllEveryUs: d.Every(15, 2*s, 10*s), DownUs: sim.Pick(d, 100*ms, 500*ms, 2*s),
		PauseEveryUs: d.Every(50, 300*ms, 4*s), PauseUs: sim.Pick(d, 100*ms, 700*ms, 2*s),
		SplitEveryUs: d.Every(60, 500*ms, 5*s), SplitUs: sim.Pick(d, 300*ms, s, 4*s),
		TransferEveryUs: d.Every(30, 300*ms, 4*s), MemberEveryUs: d.Every(50, 100*ms, s), ReplaceEveryUs: d.Every(30, s, 6*s),
		SnapshotEveryUs: d.Every(80, 50*ms, 2*s), ClockEveryUs: d.Every(20, s, 5*s), ClockPct: d.Pct(50, 100),
		ClockMs: sim.Pick[int64](d, 20_000, 20_000, 600_000, 7_200_000), AimPct: d.Pct(60, 12),
		MeddlePct: d.Pct(60, 20), Retained: sim.Pick(d, 5, 50, 100_000), LockWaitUs: sim.Pick(d, 0, 0, s),
	}
	o.Grow = o.Nodes
	if o.MemberEveryUs > 0 && d.Chance(60) {
		o.Grow = o.Nodes + 1 + d.IntN(2)
	}
	return o
}

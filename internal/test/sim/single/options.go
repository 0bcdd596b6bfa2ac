package single

import "github.com/assent-tx/assent/internal/test/sim"

// Options selects the faults of a run and their rates. Times are in virtual microseconds, intervals are
// means, and 0 disables a fault.
type Options struct {
	Clients      int
	Transactions int
	ThinkUs      int64
	Services     int
	Keys         int // per service; fewer keys mean more contention
	Hierarchical bool

	LossPct, DupPct, LatePct int
	DelayUs, LateUs          int64

	CrashEveryUs, FlipEveryUs, FailEveryUs, SnapshotEveryUs int64
	CommitDelayUs, ApplyDelayUs                             int64
	BatchUs                                                 int64 // how long events are batched before Ready is processed

	PartCrashEveryUs, PartHangEveryUs, PartDownUs int64
	RubbishPct, SlowPct                           int
	WipeEveryUs, UnilateralEveryUs                int64
	SettleEveryUs                                 int64 // interval at which an operator settles a branch
	SettleWrongPct                                int
	OutagePct                                     int // chance that participants hang when leadership is lost
	AimPct                                        int // chance of a fault while a decision or acknowledgement is in flight
	RegistryLagPct                                int // chance that the driver's registry is not refreshed after an entry

	NoPct, ReadOnlyPct                                      int
	ChurnEveryUs, ClockJumpEveryUs                          int64
	CancelPct, RollbackPct, GetPct, RetryPct                int
	ConflictPct, FuturePct, PastPct, UndeclaredPct, RacePct int

	Retained      int
	RetentionMs   uint64
	MaxOpen       int
	MaxWaiting    int
	TimeoutMs     uint32
	CallTimeoutUs int64
	EntryBytes    int
}

// Swarm draws random options. Each feature is disabled in a substantial share of the seeds.
func Swarm(d sim.Dice) Options {
	const ms, s = int64(1000), int64(1_000_000)
	o := Options{
		Clients: 1 + d.IntN(8), Transactions: 30 + d.IntN(120), ThinkUs: sim.Pick(d, 2*ms, 30*ms, 200*ms, s),
		Services: 1 + d.IntN(5), Keys: 1 + d.IntN(12), Hierarchical: d.Chance(50),
		LossPct: d.Pct(50, 25), DupPct: d.Pct(50, 30), LatePct: d.Pct(50, 20),
		DelayUs: sim.Pick(d, 200, 2*ms, 20*ms, 150*ms), LateUs: sim.Pick(d, 2*s, 30*s, 300*s),
		CrashEveryUs: d.Every(60, s/4, 10*s), FlipEveryUs: d.Every(50, s/4, 10*s),
		FailEveryUs: d.Every(40, s/4, 10*s), SnapshotEveryUs: d.Every(70, 100*ms, 10*s),
		CommitDelayUs: sim.Pick(d, 100, ms, 10*ms, 200*ms), ApplyDelayUs: sim.Pick(d, 0, 0, ms, 50*ms),
		BatchUs:          sim.Pick(d, 0, 0, 500, 20*ms),
		PartCrashEveryUs: d.Every(40, s/2, 10*s), PartHangEveryUs: d.Every(30, s, 10*s), PartDownUs: sim.Pick(d, 100*ms, 2*s, 30*s),
		RubbishPct: d.Pct(30, 20), SlowPct: d.Pct(30, 30),
		OutagePct: d.Pct(40, 80), AimPct: d.Pct(50, 10), RegistryLagPct: d.Pct(50, 95),
		WipeEveryUs: d.Every(15, s/4, 8*s), UnilateralEveryUs: d.Every(20, 20*ms, s),
		NoPct: d.Pct(60, 25), ReadOnlyPct: d.Pct(60, 40),
		ChurnEveryUs: d.Every(40, s/2, 10*s), ClockJumpEveryUs: d.Every(20, s, 20*s),
		CancelPct: d.Pct(50, 40), RollbackPct: d.Pct(60, 25), GetPct: d.Pct(70, 30), RetryPct: d.Pct(70, 30),
		ConflictPct: d.Pct(40, 10), FuturePct: d.Pct(25, 10), PastPct: d.Pct(25, 5), UndeclaredPct: d.Pct(40, 25), RacePct: d.Pct(40, 20),
		Retained: sim.Pick(d, 1, 5, 20, 1000), RetentionMs: sim.Pick[uint64](d, 1, 500, 5_000, 30_000, 600_000),
		MaxOpen: sim.Pick(d, 2, 8, 1000, 1000), MaxWaiting: sim.Pick(d, 3, 1000, 1000, 1000),
		TimeoutMs: sim.Pick[uint32](d, 50, 500, 3000, 10_000), CallTimeoutUs: sim.Pick(d, 20*ms, 200*ms, 3*s),
		EntryBytes: sim.Pick(d, 100, 1000, 256<<10),
	}
	o.SettleEveryUs, o.SettleWrongPct = d.Every(30, 50*ms, 2*s), d.Pct(30, 50)
	if o.WipeEveryUs > 0 { // allow one kind of contract violation per run, so each hazard has one cause
		o.UnilateralEveryUs = 0
	}
	return o
}

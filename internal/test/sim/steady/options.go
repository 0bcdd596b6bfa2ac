package steady

import "github.com/assent-tx/assent/internal/test/sim"

// Options configures a run. Times are in virtual microseconds.
type Options struct {
	Shards, Services int
	EveryUs          int64 // mean interval between transactions
	BurstUs          int64 // time after which the rate becomes ten per second; 0 means never
	CalmUs           int64 // duration of the calm phases before and after the fault
	TroubleUs        int64
	AnswerUs         int64 // a participant responds after between this and twice this
	LossPct          int   // loss rate of calls and of messages between shards

	Silent     bool // one service never responds to calls, or rejects connections
	Away       bool // one shard's node is down
	Groups     int  // number of groups of 20 keys per service
	TroublePct int  // share of transactions that involve the faulty part

	RestartUs int64 // mean interval between restarts of each node; 0 means never

	BackupUs int64 // time of a backup that is restored soon afterwards; 0 means never

	ClockMs []int64 // by shard: how far its node's clock is ahead until the fault is repaired
	LateUs  int64   // when these clocks go wrong; 0 means from the start
	OwnPct  int     // share of transactions whose ids use the client's own clock
	OwnMs   int64   // how far the client's clock is ahead

	// These are limits of the core; 0 means the default.
	Open, Retained, KeyWaiters int
	RetentionMs                uint64
}

const (
	ms     = int64(1000)
	second = 1000 * ms
	minute = 60 * second
	hour   = 60 * minute
)

// Swarm draws random options for a seed. The core's limits are set so low that a few thousand transactions
// far exceed them. Limits that cannot be configured are exceeded by raising the rate instead.
func Swarm(seed uint64) Options {
	d := sim.NewDice(seed, 17)
	o := Options{
		Shards: 1 + sim.Pick(d, 1, 1, 2, 3), Services: sim.Pick(d, 4, 9, 70),
		AnswerUs: sim.Pick(d, ms, 5*ms, 20*ms), LossPct: sim.Pick(d, 0, 0, 1),
		Open: sim.Pick(d, 50, 200), Groups: 20, Retained: sim.Pick(d, 50, 400, 100_000), RetentionMs: sim.Pick[uint64](d, 5_000, 60_000, 600_000),
		TroublePct: sim.Pick(d, 10, 30, 50), RestartUs: sim.Pick(d, 0, 0, 10*minute),
	}
	o.EveryUs, o.CalmUs, o.TroubleUs = 4*second, 10*minute, sim.Pick[int64](d, 1, 2, 3)*hour
	if seed%4 == 0 { // high rate, with more claims from other shards than one sweep covers
		o.EveryUs, o.CalmUs, o.TroubleUs, o.RestartUs = 5*ms, 5*second, 15*second, 0
		o.AnswerUs, o.RetentionMs, o.Open, o.Groups = 300*ms, 5_000, 800, 1000
	}
	switch seed % 4 {
	case 0:
		o.Away, o.Silent = d.IntN(2) == 0, true
	case 1:
		o.Silent = true
	case 2:
		o.Away = true
	}
	if d.IntN(3) == 0 {
		o.BackupUs = sim.Pick(d, o.CalmUs/2, o.CalmUs+o.TroubleUs/2, o.CalmUs+o.TroubleUs)
	}
	o.ClockMs = make([]int64, o.Shards)
	if seed%4 == 3 || d.IntN(3) == 0 {
		o.ClockMs[d.IntN(o.Shards)] = sim.Pick[int64](d, -7_200_000, -120_000, 120_000, 600_000, 7_200_000)
		if d.IntN(2) == 0 {
			o.ClockMs[d.IntN(o.Shards)] = sim.Pick[int64](d, -600_000, 45_000, 600_000)
		}
		o.LateUs = sim.Pick(d, 0, o.CalmUs)
		o.OwnPct, o.OwnMs = sim.Pick(d, 0, 10), sim.Pick[int64](d, -600_000, -5_000, 30_000, 55_000, 600_000)
	}
	return o
}

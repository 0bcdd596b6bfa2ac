package cluster

import (
	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// Run runs one seed.
func Run(seed uint64, lines *sim.Lines) sim.Result {
	opt := sessions.Options{
		Transactions: 60,
		Clients:      5,
		Services:     2,
		Keys:         3,
		Shards:       1 + int(seed%4),
		NoPct:        2,
		SilentPct:    1,
		CalmAtUs:     40_000_000,
	}
	if seed%3 == 0 {
		opt.RestartPct = 1
	}
	opt.Moves = seed%7 == 3
	opt = opt.Crowded(seed)
	if sim.Grows(seed) {
		opt.Shards, opt.CommutePct = 1, 60*int(seed/4%2)
		r := sessions.RunOn(seed, opt, lines, buildGrowing)
		return r.Judged()
	}
	if seed/4%4 == 3 { // clients query and end each other's transactions
		opt.Transactions = 40
		return sessions.RunStatusOn(seed, opt, lines, func(w *sessions.World) sessions.Cluster { return build(w, true) })
	}
	r := sessions.RunOn(seed, opt, lines, func(w *sessions.World) sessions.Cluster { return build(w, false) })
	return r.Judged()
}

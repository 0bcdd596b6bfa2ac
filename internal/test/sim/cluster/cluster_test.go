package cluster

import (
	"slices"
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
	"github.com/assent-tx/assent/internal/test/sim/sessions"
)

// Every seed must preserve all invariants, and together the seeds must reach every situation.
func TestSeeds(t *testing.T) {
	sim.Seeds(t, 300, Run).MustMeet(slices.Concat(ofClients, situations)...)
}

// This runs commuting appends beside readers and exclusive writers, over replicated shards.
func TestCommuteLocksStaySerializable(t *testing.T) {
	sim.Seeds(t, 20, func(seed uint64, lines *sim.Lines) sim.Result {
		opt := sessions.Options{Transactions: 60, Clients: 5, Services: 2, Keys: 2, Shards: 2 + int(seed%3), NoPct: 2, CommutePct: 80, CalmAtUs: 40_000_000}
		r := sessions.RunOn(seed, opt, lines, func(w *sessions.World) sessions.Cluster { return build(w, false) })
		return r.Judged()
	}).MustMeet(sessions.Commuted, sessions.Spread)
}

// No move crowds a zone, and every shard continues while any one zone is cut off.
func TestZones(t *testing.T) { sim.Seeds(t, 30, RunZones).MustMeet(zoneSituations...) }

// The same seed produces the same run.
func TestSameSeed(t *testing.T) { sim.SameSeed(t, 16, Run) }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

//go:build integration

package steady

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

// Faults are also isolated under the coordinator's default limits.
func TestRealLimits(t *testing.T) {
	fast := Options{Shards: 1, Services: 3, Groups: 1000, EveryUs: 125, BurstUs: 6 * second, CalmUs: 9500 * ms, TroubleUs: 9500 * ms, AnswerUs: ms, RetentionMs: 1000}
	owed := fast
	owed.BurstUs, owed.EveryUs, owed.CalmUs, owed.TroubleUs, owed.Silent, owed.TroublePct = 0, 500, second, 14*second, true, 80
	for _, c := range []struct {
		opt  Options
		must sim.Situation
	}{{fast, FasterThanOneForget}, {owed, AsManyAsMayBeOpen}} {
		r := Run(1, c.opt, nil)
		if r.Failure != "" {
			t.Error(r.Failure)
		}
		if r.Met[c.must] == 0 {
			t.Errorf("situation not reached: %s", c.must)
		}
		t.Logf("%d transactions, %d of them unrelated to faults", r.Jobs, r.Fine)
	}
}

// These seeds reach situations that a batch rarely does.
func TestRareSituations(t *testing.T) {
	for name, seed := range map[string]uint64{
		"the release of an old claim is lost":            612000550,
		"all clocks are set back under load":             613000072,
		"a rollback arrives after a commit is forgotten": 913001416,
		"a node is restarting when the load ends":        1040000201,
		"the clock that restores is hours ahead":         1040001436,
	} {
		if r := swarm(seed, nil); r.Failure != "" {
			t.Errorf("%s: %s", name, r.Failure)
		}
	}
}

// This compares a healthy hour with one that has an unresponsive service, an unreachable
// shard and a clock ten minutes fast. Transactions that use none of these must be unaffected.
func TestHourOfFaultsSparesUnrelatedTransactions(t *testing.T) {
	calm := Options{Shards: 4, Services: 9, Groups: 20, EveryUs: 200 * ms, CalmUs: 5 * minute, TroubleUs: hour, AnswerUs: 5 * ms, RetentionMs: 600_000, ClockMs: make([]int64, 4)}
	troubled := calm
	troubled.Silent, troubled.Away, troubled.TroublePct, troubled.ClockMs = true, true, 30, []int64{0, 600_000, 0, 0}
	var said, late [2]float64
	for i, opt := range []Options{calm, troubled} {
		r := Run(1, opt, nil)
		if r.Failure != "" {
			t.Error(r.Failure)
		}
		said[i], late[i] = float64(r.Said)/float64(r.Fine), float64(r.Late)/float64(r.Fine)
		t.Logf("%d transactions, %d unrelated to faults, of which %v were rejected and %d late; %.3f messages each", r.Jobs, r.Fine, r.Refused, r.Late, said[i])
	}
	if said[1] > 1.1*said[0] {
		t.Errorf("messages per transaction: %.3f without faults, %.3f with faults", said[0], said[1])
	}
	if late[1] > late[0]+0.001 {
		t.Errorf("fraction late: %.4f without faults, %.4f with faults", late[0], late[1])
	}
}

package sessions

import (
	"fmt"
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

// with returns a run with the given options and an optional extra check of its report.
func with(opt Options, keeps func(*Report) error) sim.Run {
	return func(seed uint64, lines *sim.Lines) sim.Result {
		r := Run(seed, opt, lines)
		res := r.Judged()
		if res.Failure == "" && keeps != nil {
			if err := keeps(&r); err != nil {
				res.Failure = fmt.Sprintf("seed %d: %v", seed, err)
			}
		}
		return res
	}
}

// The history that clients observe is strictly serializable under any faults.
func TestSessions(t *testing.T) {
	sim.Seeds(t, 150, func(seed uint64, lines *sim.Lines) sim.Result {
		r := Run(seed, DefaultOptions().Crowded(seed), lines)
		return r.Judged()
	}).MustMeet(situations...)
}

// This mixes commuting appends with readers and exclusive writers of the same keys. For even seeds, fencing
// tokens are not checked, so that the history checkers must find any violation.
func TestCommuteLocksStaySerializable(t *testing.T) {
	sim.Seeds(t, 30, func(seed uint64, lines *sim.Lines) sim.Result {
		opt := DefaultOptions()
		opt.CommutePct, opt.Keys, opt.Trusting = 80, 2+int(seed/6%2), seed%2 == 0
		return with(opt, nil)(seed, lines)
	}).MustMeet(Commuted, Spread, Wounded, Deadlocked, OnePhase, Crashed)
}

// Without faults no lock wait times out, even where wait cycles could span shards.
func TestWithoutFaults(t *testing.T) {
	sim.Seeds(t, 30, with(Options{Transactions: 200, Clients: 12, Services: 2, Keys: 2}, func(r *Report) error {
		if r.Met[TimedOut] > 0 || r.Met[Committed] == 0 {
			return fmt.Errorf("%d waited for a lock until their timeout, %d committed", r.Met[TimedOut], r.Met[Committed])
		}
		return nil
	}))
}

// When only shards crash, cross-shard requests are retried and waiters soon proceed. Lock
// timeouts are rare, because they take several crashes of the same shard.
func TestWaitersProceedAfterShardCrashes(t *testing.T) {
	b := sim.Seeds(t, 30, with(Options{Transactions: 200, Clients: 12, Services: 2, Keys: 2, CrashPct: 1}, nil))
	if n := b.Met[TimedOut]; n > b.Runs/10 {
		t.Errorf("in %d runs %d waited for a lock until their timeout", b.Runs, n)
	}
}

// The same seed produces the same run.
func TestSameSeed(t *testing.T) {
	sim.SameSeed(t, 5, with(DefaultOptions(), nil))
	sim.SameSeed(t, 5, func(seed uint64, lines *sim.Lines) sim.Result { return RunStatus(seed, DefaultOptions(), lines) })
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

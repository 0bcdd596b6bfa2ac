//go:build integration

package sessions

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

// A service is removed and registered again with different partitions while its keys are
// locked and some clients still use the old registration.
func TestLocksSurviveRepartitioning(t *testing.T) {
	opt := DefaultOptions()
	opt.Moves, opt.Trusting, opt.Shards = true, true, 3
	sim.Seeds(t, 30, with(opt, nil)).MustMeet(Moved, Committed)
}

// No lock wait times out with very short queues either, where rejected requests retry from
// outside the queue.
func TestShortQueues(t *testing.T) {
	sim.Seeds(t, 30, func(seed uint64, lines *sim.Lines) sim.Result {
		return with(Options{Transactions: 200, Clients: 12, Services: 2, Keys: 2, KeyWaiters: 1 + int(seed%3)}, func(r *Report) error {
			if r.Met[TimedOut]+r.Met[Expired] > 0 || r.Met[Committed] == 0 {
				return fmt.Errorf("%d waited for a lock until their timeout, %d timed out at a full queue, %d committed", r.Met[TimedOut], r.Met[Expired], r.Met[Committed])
			}
			return nil
		})(seed, lines)
	})
}

// The lock grants that clients observe never conflict.
func TestLinearLocks(t *testing.T) {
	opt := DefaultOptions()
	opt.Trusting = true
	sim.Seeds(t, 99, with(opt, nil))
}

// Several clients query and decide the same transactions.
func TestTransactionStateIsLinearizable(t *testing.T) {
	sim.Seeds(t, 150, func(seed uint64, lines *sim.Lines) sim.Result { return RunStatus(seed, DefaultOptions(), lines) }).
		MustMeet(Committed, Aborted, Unanswered, Crashed)
}

// With locking disabled, the history, replay and lock checkers must each detect violations.
func TestWithoutLocks(t *testing.T) {
	opt := DefaultOptions()
	opt.LocksOff, opt.Trusting = true, true
	guilty, differs, shared := 0, 0, 0
	for seed := range uint64(20) {
		r := Run(seed, opt, nil)
		if r.Failure != "" {
			t.Fatal(r.Failure)
		}
		guilty += min(1, len(r.Anomalies))
		differs += min(1, len(r.Replay))
		shared += min(1, len(r.Locks))
	}
	t.Logf("violations in 20 runs without locks: %d found by the history checker, %d by replay, %d by the lock checker", guilty, differs, shared)
	if guilty < 18 || differs < 18 || shared < 18 {
		t.Error("want at least 18 from each checker")
	}
}

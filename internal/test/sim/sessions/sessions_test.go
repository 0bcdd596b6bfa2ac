package sessions

import (
	"fmt"
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

// with runs seeds with these options, which must keep a promise besides.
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

// TestSessions: whatever fails, what clients were told is strictly serializable.
func TestSessions(t *testing.T) {
	sim.Seeds(t, 150, func(seed uint64, lines *sim.Lines) sim.Result {
		r := Run(seed, DefaultOptions().Crowded(seed), lines)
		return r.Judged()
	}).MustMeet(situations...)
}

// TestCommute mixes commuting appends with readers and exclusive writers of the same keys. For even seeds, fencing
// tokens are not checked, so that the history checkers must find any violation.
func TestCommute(t *testing.T) {
	sim.Seeds(t, 30, func(seed uint64, lines *sim.Lines) sim.Result {
		opt := DefaultOptions()
		opt.CommutePct, opt.Keys, opt.Trusting = 80, 2+int(seed/6%2), seed%2 == 0
		return with(opt, nil)(seed, lines)
	}).MustMeet(Commuted, Spread, Wounded, Deadlocked, OnePhase, Crashed)
}

// TestWithoutFaults: where nothing fails nobody waits in vain, over however many shards
// a cycle of waiting could run.
func TestWithoutFaults(t *testing.T) {
	sim.Seeds(t, 30, with(Options{Transactions: 200, Clients: 12, Services: 2, Keys: 2}, func(r *Report) error {
		if r.Met[TimedOut] > 0 || r.Met[Committed] == 0 {
			return fmt.Errorf("%d waited for a lock until their timeout, %d committed", r.Met[TimedOut], r.Met[Committed])
		}
		return nil
	}))
}

// TestMoves: a service is removed and registered anew, with other partitions, while its keys
// are locked, and some who lock them do not know it yet.
func TestMoves(t *testing.T) {
	opt := DefaultOptions()
	opt.Moves, opt.Trusting, opt.Shards = true, true, 3
	sim.Seeds(t, 30, with(opt, nil)).MustMeet(Moved, Committed)
}

// TestShortQueues: nor does anybody where hardly one may wait for a key: whoever is refused
// asks again outside the queue.
func TestShortQueues(t *testing.T) {
	sim.Seeds(t, 30, func(seed uint64, lines *sim.Lines) sim.Result {
		return with(Options{Transactions: 200, Clients: 12, Services: 2, Keys: 2, KeyWaiters: 1 + int(seed%3)}, func(r *Report) error {
			if r.Met[TimedOut]+r.Met[Expired] > 0 || r.Met[Committed] == 0 {
				return fmt.Errorf("%d waited for a lock until their timeout, %d in vain for a place in a queue, %d committed", r.Met[TimedOut], r.Met[Expired], r.Met[Committed])
			}
			return nil
		})(seed, lines)
	})
}

// TestDeaths: where only shards die, whoever waits goes on soon: what one shard has asked
// of another is asked again. Hardly anybody waits until the timeout; that takes several
// deaths of the same shard.
func TestDeaths(t *testing.T) {
	b := sim.Seeds(t, 30, with(Options{Transactions: 200, Clients: 12, Services: 2, Keys: 2, CrashPct: 1}, nil))
	if n := b.Met[TimedOut]; n > b.Runs/10 {
		t.Errorf("in %d runs %d waited for a lock until their timeout", b.Runs, n)
	}
}

// TestSameSeed: a seed is a run.
func TestSameSeed(t *testing.T) {
	sim.SameSeed(t, 5, with(DefaultOptions(), nil))
	sim.SameSeed(t, 5, func(seed uint64, lines *sim.Lines) sim.Result { return RunStatus(seed, DefaultOptions(), lines) })
}

// TestLinearLocks: of what clients were told of locks alone, nothing excludes each other.
func TestLinearLocks(t *testing.T) {
	opt := DefaultOptions()
	opt.Trusting = true
	sim.Seeds(t, 99, with(opt, nil))
}

// TestStatus: several clients ask about and decide the same transactions.
func TestStatus(t *testing.T) {
	sim.Seeds(t, 150, func(seed uint64, lines *sim.Lines) sim.Result { return RunStatus(seed, DefaultOptions(), lines) }).
		MustMeet(Committed, Aborted, Unanswered, Crashed)
}

// TestWithoutLocks: with locks that exclude nobody, histories are convicted, and
// replays, and what was told of locks, by each for itself.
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
	t.Logf("of 20 runs without locks %d histories were convicted, %d replays, and locks in %d", guilty, differs, shared)
	if guilty < 18 || differs < 18 || shared < 18 {
		t.Error("that is too few")
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

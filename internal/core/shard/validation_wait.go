package shard

import "github.com/assent-tx/assent/internal/core/flow"

// This file decides how long a validation may wait for a turn of a declared rate. A validation is optional, so the wait
// must cost neither its own transaction nor another one the commit.

const (
	// The wait takes at most 1/turnWaitDivisor of the transaction's remaining time.
	turnWaitDivisor = 3
	// A timeout above the default does not lengthen the wait.
	maxTurnWaitUs = 10_000_000 / turnWaitDivisor
	// A wait of up to briefWaitUs is the time to borrow a turn, and no sign of a queue.
	briefWaitUs = 100_000
)

func (s *Shard) turnWaitUs(r *run) int64 {
	limitUs := int64(ValidationUs)
	switch {
	case r.keys != nil || r.blocksOthers: // the waits of all holders of a contended key add up
		limitUs /= 2
	case r.onlySendsMessages():
		limitUs = maxTurnWaitUs
	}
	return min(limitUs, s.timeToDecideUs(r)/turnWaitDivisor)
}

// onlySendsMessages reports whether the transaction holds no keys or rows, and has no work left after its validations.
func (r *run) onlySendsMessages() bool {
	return len(r.t.Keys) == 0 && !r.t.KeysOmitted && r.t.OnlyMessages()
}

// validationUnsent records that a transaction goes on without a validation, because of the node's own queue.
func (s *Shard) validationUnsent(r *run, p *participant) {
	p.recent.slot(s.now.MonoUs).UnsentValidations++
	if !r.onlySendsMessages() {
		p.missedTurnUs = s.now.MonoUs
	}
}

// justMissedTurn reports whether a transaction that may hold keys or rows has just waited for a turn in vain. Others may
// have queued behind it, even in a database where the shard cannot see them, and must not each wait as long again. This
// lasts for a second, and longer while the service's queue has not moved.
func (p *participant) justMissedTurn(nowUs int64) bool {
	forUs := int64(ValidationUs)
	if p.validations.RespondedUs < p.missedTurnUs {
		forUs = flow.OutageUs
	}
	return p.missedTurnUs != 0 && nowUs < p.missedTurnUs+forUs
}

package shard

import "github.com/assent-tx/assent/internal/protocol/failure"

// This file counts a service's conflicts and verdicts, for a finding. wire.Conflicts defines both, and has the rule.

// Conflicts describes the conflicts at a service in the last minute. See wire.Conflicts.
type Conflicts struct {
	Branches, Verdicts              int32
	ConflictSeconds, VerdictSeconds uint64
}

// recentSeconds is a set of seconds within the last minute.
type recentSeconds struct {
	latest int64  // the latest second that was added
	bits   uint64 // bit n stands for the second latest-n
}

func (r *recentSeconds) add(nowUs int64) {
	r.bits = r.before(nowUs) | 1
	r.latest = nowUs / 1_000_000
}

// before returns the set as bits, in which bit n stands for n seconds before nowUs.
func (r *recentSeconds) before(nowUs int64) uint64 {
	const window = 1<<(recentUs/1_000_000) - 1
	return (r.bits << max(nowUs/1_000_000-r.latest, 0)) & window
}

// countConflict records the result of a call for which the branch b is waiting, if it is a conflict or a verdict.
func (c *recentCalls) countConflict(nowUs int64, b *branchRun, ev *CallDone) {
	if ev.Phase != PhasePrepare && ev.Phase != PhaseExecute {
		return
	}
	counts := &c.slot(nowUs).Conflicts
	switch kind := ev.Response; {
	case kind == Conflict, kind == VoteNo && ev.Retryable, kind == Indefinite && ev.Cause == failure.LockConflict:
		c.conflictSeconds.add(nowUs)
		c.conflictError, c.conflictUs = ev.Reason, nowUs
		if b.failures == 0 { // the leader's own retries do not count again
			counts.Branches++
		}
	case kind == VoteYes, kind == VoteReadOnly, kind == VoteNo, kind == Refused:
		c.verdictSeconds.add(nowUs)
		counts.Verdicts++
	}
}

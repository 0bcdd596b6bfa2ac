package shard

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

const (
	// A series of rejections ends after rejectionGapUs without one. A branch that still waits is retried sooner than that.
	rejectionGapUs = 3_000_000
	// maxGaveUp is how many of the transactions that gave up are remembered. A finding needs no more.
	maxGaveUp = 10
)

// BranchLimit describes how a service's limit on open branches affects this leader. Times are in Unix ms by the leader's
// clock. See wire.BranchLimit.
type BranchLimit struct {
	FirstRejectedMs, LastRejectedMs, OpenedMs uint64
	GaveUp                                    int
}

// branchLimit is what a leader remembers about a service's limit on open branches, for findings. It affects no call or decision.
type branchLimit struct {
	firstRejectedUs, lastRejectedUs int64 // the latest series of executes that the limit has rejected
	openedUs                        int64 // when a branch last opened
	gaveUpUs                        [maxGaveUp]int64
}

// noteExecute records the response to a branch's execute. It must run before the branch handles the response.
func (s *Shard) noteExecute(r *run, ev *CallDone) {
	b, now := &r.branches[ev.Branch], s.now.MonoUs
	l := &s.participant(r.t.Branches[ev.Branch].Service).branchLimit
	b.atBranchLimit = ev.Response == Indefinite && ev.Cause == failure.BranchLimit
	switch {
	case b.atBranchLimit:
		if l.lastRejectedUs == 0 || now-l.lastRejectedUs >= rejectionGapUs {
			l.firstRejectedUs = now
		}
		l.lastRejectedUs = now
	case ev.Response == Executed && b.executedOps == 0 && b.inheritedOps == 0:
		l.openedUs = now
	}
}

// noteGaveUp records a transaction that has run out of time while it waited to open a branch. A client rolls back at its own
// deadline. An abort for a conflict does not count, because it is ordinary on a hot key, and the client retries it.
func (s *Shard) noteGaveUp(r *run, abort *txn.Abort) {
	if abort.Reason != reason.Timeout && abort.Reason != reason.ClientRollback {
		return
	}
	for i := range r.branches {
		if r.branches[i].atBranchLimit {
			times := &s.participant(r.t.Branches[i].Service).branchLimit.gaveUpUs
			copy(times[1:], times[:])
			times[0] = s.now.MonoUs
		}
	}
}

// BranchLimit returns the state of a service's limit at nowUs. The time is a parameter, because the time of an idle shard
// stands still.
func (s *Shard) BranchLimit(service string, nowUs int64) (state BranchLimit) {
	p := s.participants.byService[service]
	if p == nil {
		return state
	}
	l := &p.branchLimit
	state.OpenedMs = s.wallMs(l.openedUs)
	if nowUs-l.lastRejectedUs < rejectionGapUs {
		state.FirstRejectedMs, state.LastRejectedMs = s.wallMs(l.firstRejectedUs), s.wallMs(l.lastRejectedUs)
	}
	for _, us := range l.gaveUpUs {
		if us != 0 && nowUs-us < recentUs {
			state.GaveUp++
		}
	}
	return state
}

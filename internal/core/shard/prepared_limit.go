package shard

import (
	"strconv"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// This file limits how long databases stay prepared while a transaction's actions run.

// MaxAllowanceUs limits the time that the registered timeouts of its actions add to a transaction's default limits.
const MaxAllowanceUs = 60_000_000

// ActionTimeouts knows the timeouts that services have registered for their actions.
type ActionTimeouts interface {
	// ActionTimeoutUs returns the timeout of one attempt, or 0 if the action has registered none.
	ActionTimeoutUs(service, action string) int64
}

// limitPrepared starts the timer for the limit, at the first yes vote.
func (s *Shard) limitPrepared(r *run) {
	if r.preparedDeadlineUs != 0 || s.cfg.MaxPreparedUs == 0 || !r.t.Undoable() || !r.holdsPrepared {
		return
	}
	r.preparedDeadlineUs = s.now.MonoUs + s.cfg.MaxPreparedUs
	s.awaitPreparedLimit(r)
}

func (s *Shard) awaitPreparedLimit(r *run) {
	if r.preparedDeadlineUs < r.deadlineUs {
		s.startTimer(timer{atUs: r.preparedDeadlineUs, id: r.t.ID, branch: preparedBranch})
	}
}

// preparedAllowanceUs returns the time that an action adds to the limit.
func (s *Shard) preparedAllowanceUs(service, action string) int64 {
	if s.cfg.HardMaxPrepared || s.cfg.Actions == nil {
		return 0
	}
	return min(s.cfg.Actions.ActionTimeoutUs(service, action), MaxAllowanceUs)
}

// adjustPreparedLimit makes the limit allow for each action that may have reached its service, because an abort would
// now cost an undo. An action whose service is down adds nothing. It reports whether the limit has changed.
func (s *Shard) adjustPreparedLimit(r *run) bool {
	var allowanceUs int64
	for i := range r.branches {
		b, rec := &r.branches[i], &r.t.Branches[i]
		if a := rec.Action; a != nil && a.Kind == txn.Undoable && (b.calling || b.maybeReached || a.Progress == txn.Done) {
			allowanceUs += s.preparedAllowanceUs(rec.Service, a.Name)
		}
	}
	changeUs := min(allowanceUs, MaxAllowanceUs) - r.preparedAllowanceUs
	r.preparedAllowanceUs += changeUs
	r.preparedDeadlineUs += changeUs
	return changeUs != 0
}

// revokeAllowance is called when an action's call has not reached its service. That call may have extended the limit.
func (s *Shard) revokeAllowance(r *run) {
	if r.preparedAllowanceUs > 0 && s.adjustPreparedLimit(r) {
		s.awaitPreparedLimit(r)
	}
}

// preparedTooLong aborts a transaction whose limit has expired, unless its actions extend the limit.
func (s *Shard) preparedTooLong(r *run) {
	if s.adjustPreparedLimit(r) && r.preparedDeadlineUs > s.now.MonoUs {
		s.awaitPreparedLimit(r)
		return
	}
	limitMs := (s.cfg.MaxPreparedUs + r.preparedAllowanceUs) / 1000
	c := txn.AbortCmd{Reason: reason.PreparedTooLong}
	c.Message = "databases were prepared for " + strconv.FormatInt(limitMs, 10) + " ms, the limit while actions run"
	r.blameUnresponsive(&c, c.Message+"; ")
	s.proposeAbort(r, c)
}

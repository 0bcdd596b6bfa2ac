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

// allowanceDueUs returns what the limit must allow for the actions that may have reached their service, because an
// abort would now cost an undo. An action whose service is down adds nothing.
func (s *Shard) allowanceDueUs(r *run) (us int64) {
	for i := range r.branches {
		b, rec := &r.branches[i], &r.t.Branches[i]
		if a := rec.Action; a != nil && a.Kind == txn.Undoable && (b.calling || b.maybeReached || a.Progress == txn.Done) {
			us += s.preparedAllowanceUs(rec.Service, a.Name)
		}
	}
	return min(us, MaxAllowanceUs)
}

// adjustPreparedLimit reports whether the limit has changed.
func (s *Shard) adjustPreparedLimit(r *run) bool {
	changeUs := s.allowanceDueUs(r) - r.preparedAllowanceUs
	r.preparedAllowanceUs += changeUs
	r.preparedDeadlineUs += changeUs
	return changeUs != 0
}

// callDeadlineUs returns when a transaction would abort during one of its calls. The limit counts only for an action that
// extends it. Such an action may wait long for a slot, and should not start once it cannot end in time.
func (s *Shard) callDeadlineUs(r *run, c *Call) int64 {
	if r.preparedDeadlineUs == 0 || !c.Unrecorded || s.preparedAllowanceUs(c.Service, c.Action) == 0 {
		return r.deadlineUs
	}
	return min(r.deadlineUs, r.preparedDeadlineUs-r.preparedAllowanceUs+s.allowanceDueUs(r))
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

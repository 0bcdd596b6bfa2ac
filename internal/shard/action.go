package shard

import (
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/mutant"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/txn"
)

// Actions of open transactions: what is done before the decision. What the log has to say of them is in
// txn/action.go; the way back is in undo.go, and what follows a commit in outbox.go.
//
//	prepare, prepare --yes--> START --> do --> ACTED --> do --> ACTED, COMMIT
//	                                                    no, timeout --> ABORT --> undo --> ACK --> undo --> ACK

// proceed asks for whatever a transaction with actions can be asked for now, and decides when that is
// all.
func (s *Shard) proceed(r *run) {
	t := r.t
	if t.Status != txn.Preparing || r.deciding {
		return
	}
	c := txn.Start{ID: t.ID, Voted: true}
	complete := true
	for i := range t.Branches {
		b, rec := &r.branches[i], &t.Branches[i]
		switch {
		case rec.Act == nil && !b.saidYes():
			complete = false
			c.Voted = c.Voted && len(rec.After) > 0
			if b.idle() && r.hasTurn(i) {
				s.call(r, i, PhasePrepare)
				s.limitPrepared(r)
			}
		case rec.Act == nil || rec.Act.Kind != txn.Undoable || rec.Act.Progress == txn.Done || b.answered:
		case rec.Act.Progress == txn.Refused: // and an earlier leader came no further
			s.abortRefused(r, i, string(rec.Act.Result))
			return
		case rec.Act.Progress == txn.Started:
			complete = false
			if b.idle() {
				s.call(r, i, PhaseDo)
			}
		default:
			complete = false
			if !b.starting && rec.Act.Progress == txn.Idle && r.hasTurn(i) {
				b.starting = true
				c.Branches = append(c.Branches, uint32(i))
			}
		}
	}
	switch {
	case complete:
		s.proposeCommit(r)
	case len(c.Branches) > 0:
		s.command(txn.AppendStart(s.openEntry(), &c))
		if mutant.On("action-before-its-record") {
			for _, i := range c.Branches {
				s.call(r, int(i), PhaseDo)
			}
		}
	}
}

// idle reports whether nothing is asked of a branch, now or after a pause.
func (b *branchRun) idle() bool { return !b.calling && b.retryAtUs == 0 }

// hasTurn reports whether all is ready that a branch comes after.
func (r *run) hasTurn(i int) bool {
	return !slices.ContainsFunc(r.t.Needs(i), func(j uint32) bool { return !r.isReady(int(j)) })
}

// isReady reports whether a branch is prepared, or done as the log knows.
func (r *run) isReady(i int) bool {
	if a := r.t.Branches[i].Act; a != nil {
		return a.Progress == txn.Done
	}
	return r.branches[i].saidYes()
}

// started acts on the record that an action may be called.
func (s *Shard) started(e *txn.Effect) {
	r := s.runs[e.ID]
	switch {
	case r == nil:
	case r.t.Status == txn.Active:
		s.actNow(r, int(e.Branch))
	default:
		s.proceed(r)
	}
}

// actNow calls an action of a transaction whose commit was not asked for.
func (s *Shard) actNow(r *run, i int) {
	switch a := r.t.Branches[i].Act; {
	case r.deciding:
	case a.Progress == txn.Refused: // and an earlier leader came no further
		s.abortRefused(r, i, string(a.Result))
	case a.Progress == txn.Started && r.branches[i].idle():
		s.call(r, i, PhaseDo)
	}
}

// abortRefused aborts a transaction whose action, or check, has said no.
func (s *Shard) abortRefused(r *run, i int, why string) {
	rec := &r.t.Branches[i]
	c := txn.AbortCmd{Reason: reason.ActionRefused, Message: why, Service: rec.Service}
	if rec.Act.Kind == txn.Check {
		c.Reason = reason.CheckRefused
	}
	s.proposeAbort(r, c)
}

// withinLimit makes no answer of a result that the log would have to keep, and cannot.
func (s *Shard) withinLimit(ev *CallDone) *CallDone {
	if ev.Phase != PhaseDo || len(ev.Results) != 1 || len(ev.Results[0]) <= txn.MaxActionResult {
		return ev
	}
	if r := s.runs[ev.ID]; r == nil || int(ev.Branch) >= len(r.branches) || r.branches[ev.Branch].settling {
		return ev
	}
	none := *ev
	none.Answer, none.Results = Indefinite, nil
	none.Reason = "returned " + strconv.Itoa(len(ev.Results[0])) + " bytes, more than " + strconv.Itoa(txn.MaxActionResult)
	return &none
}

// acted takes the answer to a do. Nothing follows from it before it is in the log.
func (s *Shard) acted(r *run, i int, ev *CallDone) {
	b, rec := &r.branches[i], &r.t.Branches[i]
	if rec.Act.Progress != txn.Started || rec.Fate != txn.FateOpen && rec.Fate != txn.FateFinishing {
		return
	}
	c := txn.Acted{ID: r.t.ID, Branch: uint32(i), Refused: ev.Answer == Refused}
	switch {
	case c.Refused:
		b.lastError, c.Result = ev.Reason, []byte(ev.Reason)
	case ev.Answer != Executed || len(ev.Results) != 1:
		s.retryLater(r, i, "answered an action with "+ev.Answer.String())
		return
	default:
		c.Result = ev.Results[0]
		if b.results = nil; len(c.Result) > 0 {
			b.results = ev.Results
		}
	}
	b.answered, b.stuckAtUs = true, 0
	s.command(txn.AppendActed(s.openEntry(), &c))
	switch {
	case r.deciding || r.t.Status.Decided():
	case c.Refused:
		s.abortRefused(r, i, ev.Reason)
	default:
		s.proceed(r) // the last answer and the decision fit one append
	}
}

// answerRecorded goes on from an action's answer.
func (s *Shard) answerRecorded(e *txn.Effect) {
	r := s.runs[e.ID]
	switch {
	case r == nil:
	case r.t.Status.Decided():
		s.undo(r)
	case r.t.Branches[e.Branch].Act.Kind == txn.Check:
		s.checked(r)
	default:
		s.answerWaiters(r)
		s.proceed(r)
	}
}

// triedEnough aborts a transaction whose action was called as often as it may be, without an answer.
func (s *Shard) triedEnough(r *run, i int) bool {
	b, a := &r.branches[i], r.t.Branches[i].Act
	if a == nil || b.phase != PhaseDo || a.Attempts == 0 || b.failures < a.Attempts || r.t.Status.Decided() {
		return false
	}
	if !r.deciding {
		c := txn.AbortCmd{Reason: reason.ActionFailed}
		r.blame(&c, i, "no answer in "+strconv.FormatUint(uint64(a.Attempts), 10)+" calls from ")
		s.proposeAbort(r, c)
	}
	return true
}

// ---- limits

// limitPrepared begins the time that databases may hold what they have prepared for actions.
func (s *Shard) limitPrepared(r *run) {
	if r.preparedDeadlineUs != 0 || s.cfg.MaxPreparedUs == 0 || !r.t.Undoable() {
		return
	}
	r.preparedDeadlineUs = s.now.MonoUs + s.cfg.MaxPreparedUs
	if r.preparedDeadlineUs < r.deadlineUs {
		s.startTimer(timer{atUs: r.preparedDeadlineUs, id: r.t.ID, branch: preparedBranch})
	}
}

func (s *Shard) preparedTooLong(r *run) {
	c := txn.AbortCmd{Reason: reason.PreparedTooLong}
	c.Message = "databases were prepared for " + strconv.FormatInt(s.cfg.MaxPreparedUs/1000, 10) + " ms, the limit while actions run"
	r.blameSilent(&c, c.Message+"; ")
	s.proposeAbort(r, c)
}

// ---- check-back

// askCheck asks whether to commit a transaction whose client is silent. Neither silence nor a timeout
// aborts it: the client's own local transaction may have committed.
func (s *Shard) askCheck(r *run) bool {
	i := r.t.CheckBranch()
	if i < 0 || mutant.On("silence-aborts-checked") {
		return false
	}
	b := &r.branches[i]
	if r.t.Status != txn.Active || r.deciding {
		return true
	}
	if r.t.Branches[i].Act.Progress == txn.Idle && !b.starting {
		b.starting = true
		s.command(txn.AppendStart(s.openEntry(), &txn.Start{ID: r.t.ID, Branches: []uint32{uint32(i)}}))
	}
	return true
}

// checked goes on from the answer of a check, if there is one.
func (s *Shard) checked(r *run) {
	i := r.t.CheckBranch()
	if i < 0 || r.t.Status != txn.Active || r.deciding {
		return
	}
	switch r.t.Branches[i].Act.Progress {
	case txn.Idle:
	case txn.Started, txn.Refused:
		s.actNow(r, i)
	case txn.Done:
		if !r.t.StepPending && len(s.requests.steps[r.t.ID]) == 0 && len(r.heldSteps) == 0 { // else looked at again behind the step
			s.requests.steps[r.t.ID] = append(s.requests.steps[r.t.ID], waiter{kind: waitSeal})
			s.command(txn.AppendSeal(s.openEntry(), r.t.ID))
		}
	}
}

// resumeActions goes on with the actions of a transaction whose commit was not asked for.
func (s *Shard) resumeActions(r *run) {
	for i := range r.t.Branches {
		if a := r.t.Branches[i].Act; a != nil && a.Now {
			s.actNow(r, i)
		}
	}
	s.checked(r)
}

// acting is the first action that runs with its step and has no answer, or -1.
func (r *run) acting() int {
	for i := range r.t.Branches {
		if a := r.t.Branches[i].Act; a != nil && a.Now && a.Progress == txn.Started {
			return i
		}
	}
	return -1
}

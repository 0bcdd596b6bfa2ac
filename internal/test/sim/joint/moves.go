package joint

import "slices"

// move is an event, and the state after it.
type move struct {
	event  string
	branch int8 // that the event concerns, or noBranch
	to     state
}

const noBranch = -1

// moves collects the possible events in one state.
type moves struct {
	variant Variant
	list    []move
}

func (m *moves) add(event string, to state) { m.list = append(m.list, move{event, noBranch, to}) }

func (m *moves) addFor(branch uint8, event string, to state) {
	m.list = append(m.list, move{event, int8(branch), to})
}

// awaitDecider is a wait for the deciding database's standby.
func (m *moves) awaitDecider(s state) state {
	if m.variant == Asynchronous {
		return s
	}
	return s.replicateDecider()
}

func (m *moves) awaitBranch(s state, branch uint8) state {
	if m.variant == Asynchronous {
		return s
	}
	return s.replicateBranch(branch)
}

// check returns the state after a check has read the joint mark's row.
func (m *moves) check(s state) state {
	if m.variant == CheckSkipsStandby {
		return s
	}
	return m.awaitDecider(s)
}

// giveUp rolls the deciding database back, and reports the failure.
func giveUp(s state) state {
	s.session, s.told = ended, aborted
	return s.then(rollBackBranch)
}

func succeed(s state) state {
	s.told = committed
	return s.then(commitBranch)
}

func (m *moves) application(s state) {
	switch s.next {
	case prepareBranch:
		m.prepare(s)
	case insertMark:
		// The watermark is not tested, because an old snapshot may hide it.
		if s.session == working && s.decider.mark == absent && s.decider.messageMark == absent {
			withMarks := s
			withMarks.session = marked
			m.add("the marks are inserted", withMarks.then(commitDecider))
		}
		m.add("a mark fails", giveUp(s))
	case commitDecider:
		m.commit(s)
	case runCheck:
		if s.decider.mark == yes {
			m.add("the application's check says yes", succeed(m.check(s)))
		} else if s.decider.mark == no {
			m.add("the application's check says no", m.check(s).then(obeyNo))
		}
	case obeyNo:
		m.obeyNo(s)
	case commitBranch:
		m.addFor(s.branch, "the application commits", s.finish(s.branch, committed).nextBranch(gone))
	case rollBackBranch:
		m.addFor(s.branch, "the application rolls back", s.finish(s.branch, aborted).nextBranch(gone))
	case gone:
		return
	}
	m.add("the application dies", s.then(gone))
}

func (m *moves) obeyNo(s state) {
	b, t := s.branch, s.finish(s.branch, aborted)
	if m.variant == OnMySQL || m.variant == UnknownXIDIsReported {
		if s.work[b] == prepared || m.variant == UnknownXIDIsReported {
			t.told = aborted
		}
		m.addFor(b, "the application runs XA ROLLBACK", t.nextBranch(gone))
		return
	}
	if t.told = t.work[b]; m.variant == NoIsReported { // t.work[b] is what pg_xact_status returns
		t.told = aborted
	}
	m.addFor(b, "the application rolls back, and reports", t.then(rollBackBranch).nextBranch(gone))
}

func (m *moves) prepare(s state) {
	b := s.branch
	m.addFor(b, "PREPARE fails", giveUp(s))
	if s.work[b] != undecided {
		if m.variant == NoGuard {
			m.addFor(b, "PREPARE rolls back without an error", s.nextBranch(insertMark))
		}
		return
	}
	done := s.withWork(b, prepared)
	m.addFor(b, "PREPARE succeeds", m.awaitBranch(done, b).nextBranch(insertMark))
	warned := giveUp(done)
	if m.variant == PrepareWarningIgnored {
		warned = done.nextBranch(insertMark)
	}
	m.addFor(b, "PREPARE succeeds with a warning", warned)
	s.latePrepare[b] = true
	m.addFor(b, "PREPARE is delayed", giveUp(s))
}

func (m *moves) commit(s state) {
	inDoubt := runCheck
	if m.variant == UnknownIsFailed {
		inDoubt = rollBackBranch
	}
	if s.session == marked {
		m.add("COMMIT succeeds", succeed(m.awaitDecider(s.commitDecider())))
		afterWarning := inDoubt
		if m.variant == CommitWarningIgnored {
			afterWarning = commitBranch
		}
		m.add("COMMIT has a warning, or no response", s.commitDecider().then(afterWarning))
		m.add("COMMIT has a serialization failure", giveUp(s))
	}
	s.lateCommit = true
	m.add("COMMIT is delayed", s.then(inDoubt))
}

// servers adds what the databases and the network do by themselves.
func (m *moves) servers(s state) {
	if s.lateCommit && s.session == marked {
		t := s.commitDecider()
		t.lateCommit = false
		m.add("the late COMMIT arrives", t)
	}
	m.add("the deciding database replicates", s.replicateDecider())
	if !s.failedOver {
		t := s
		t.decider, t.session, t.failedOver = s.deciderStandby, ended, true
		m.add("the deciding database fails over", t)
	}
	for b := range uint8(branches) {
		if s.work[b] == undecided {
			m.addFor(b, "the open transaction fails", s.withWork(b, aborted))
		}
		if s.work[b] == undecided && s.latePrepare[b] {
			t := s.withWork(b, prepared)
			t.latePrepare[b] = false
			m.addFor(b, "the late PREPARE arrives", t)
		}
		if m.variant == OnMariaDB && s.work[b] == prepared {
			t, event := s, "a restart brings the XID back"
			if t.hidden[b] = !s.hidden[b]; t.hidden[b] {
				event = "another session's XA COMMIT only removes the XID"
			}
			if s.hidden[b] || s.rulings[b] == committed {
				m.addFor(b, event, t)
			}
		}
		m.addFor(b, "the database replicates", s.replicateBranch(b))
		if !s.failedOver {
			t := s.withWork(b, s.workStandby[b])
			t.failedOver = true
			m.addFor(b, "the database fails over", t)
		}
	}
}

func (m *moves) cleanUp(s state) {
	if m.variant == WitnessRows {
		m.cleanUpByWitness(s)
		return
	}
	forgotten := s
	forgotten.watermark = true
	switch {
	case m.variant == CheckWatermark:
		m.add("local commits raise the watermark", forgotten)
	case m.variant == SharedMark && s.message == committed && s.decider.mark != absent:
		m.add("the clean-up of local commits deletes the mark", forgotten.deleteMark())
	case m.variant == NoIsDeleted && s.decider.mark == no:
		m.add("the no is deleted", s.deleteMark())
	}
	if s.decider.mark == yes || m.variant == DeleteByRange {
		t := s
		t.marksRead = true
		m.add("the clean-up reads the marks", t)
	}
	if s.marksRead || m.variant == EarlyListing {
		m.listBranches(s)
	}
	if s.marksRead && !slices.Contains(s.unlisted[:], false) && s.decider.mark == yes {
		m.add("the clean-up deletes the mark", s.deleteMark())
	}
}

func (m *moves) listBranches(s state) {
	for b := range uint8(branches) {
		if s.work[b] == prepared && !s.hidden[b] && m.variant != ListingFromCopy {
			continue
		}
		t := m.awaitBranch(s, b)
		if m.variant == ListingSkipsStandby {
			t = s
		}
		t.unlisted[b] = true
		m.addFor(b, "a listing lacks the branch", t)
	}
}

// cleanUpByWitness deletes the mark once each branch's row is committed. A watermark then takes the mark's place.
func (m *moves) cleanUpByWitness(s state) {
	m.listBranches(s)
	forgotten := s
	forgotten.watermark = true
	if !slices.Contains(s.unlisted[:], false) {
		m.add("the watermark passes the id", forgotten)
	}
	if s.decider.mark == yes && s.workStandby == [branches]status{committed, committed} {
		m.add("the clean-up deletes the mark", forgotten.deleteMark())
	}
}

// recovery adds the events that are certain to happen in time, once the application is gone.
func (m *moves) recovery(s state) {
	if s.session != ended {
		t := s
		t.session = ended
		m.add("the session in the deciding database ends", t)
	}
	if s.session != marked && s.decider.mark == absent && !s.watermark {
		t := s
		t.decider.mark = no
		m.add("a check inserts its no", t)
	}
	if s.session != marked && s.decider.messageMark == absent {
		t := s
		t.decider.messageMark = no
		m.add("the message's check inserts its no", t)
	}
	if s.decider.messageMark != absent && s.message == undecided {
		t := m.awaitDecider(s)
		t.message = s.decider.messageMark.ruling()
		m.add("the message is decided", t)
	}
	for b := range uint8(branches) {
		m.agent(s, b)
	}
}

// agent does not test that the branch is prepared, because its listing may be of any age.
func (m *moves) agent(s state, b uint8) {
	switch {
	case s.rulings[b].ended():
		t := s.finish(b, s.rulings[b])
		t.rulings[b] = undecided
		m.addFor(b, "the agent obeys the check", t)
	case m.variant == CheckFromCopy:
		s.rulings[b] = aborted
		m.addFor(b, "the agent's check reads a copy", s)
	case s.decider.mark != absent:
		t := m.check(s)
		t.rulings[b] = s.decider.mark.ruling()
		m.addFor(b, "the agent's check reads the row", t)
	}
}

package joint

// branches is the number of databases that prepare.
const branches = 2

// status is the state of one database's work, of the message, or of a ruling.
type status uint8

const (
	undecided status = iota // for a branch, its transaction is open
	prepared
	committed
	aborted
)

func (s status) ended() bool { return s == committed || s == aborted }

// row is the committed row under one key of the table of marks.
type row uint8

const (
	absent row = iota
	yes
	no
)

// ruling is what a check reports for a row that exists.
func (r row) ruling() status {
	if r == yes {
		return committed
	}
	return aborted
}

// decider is the committed content of the deciding database.
type decider struct {
	work        bool
	mark        row
	messageMark row
}

// session is the state of the application's transaction in the deciding database.
type session uint8

const (
	working session = iota
	marked          // it has inserted both marks, so a check has to wait
	ended
)

// step is what the application does next.
type step uint8

const (
	prepareBranch step = iota
	insertMark
	commitDecider
	runCheck // the outcome of COMMIT is unknown
	obeyNo
	commitBranch
	rollBackBranch
	gone // it has finished, or died
)

// state is a whole world. It is comparable, so that the search can recognize it.
type state struct {
	next    step
	branch  uint8  // to which next applies
	told    status // what the application has reported to its caller
	session session

	decider, deciderStandby decider
	work, workStandby       [branches]status
	failedOver              bool
	hidden                  [branches]bool // the branch is prepared, but MariaDB has lost its XID

	latePrepare [branches]bool // the statement is still on its way
	lateCommit  bool

	rulings [branches]status // what each agent has learned, and not yet obeyed
	message status

	marksRead bool           // the clean-up has read the mark
	unlisted  [branches]bool // the clean-up has a listing without the branch
	watermark bool           // the service's watermark is above the id
}

// initial is the state after the application's work. A standby that takes over lacks an open transaction.
var initial = state{workStandby: [branches]status{aborted, aborted}}

// then returns the state in which the application does next, starting with the first branch.
func (s state) then(next step) state {
	s.next, s.branch = next, 0
	return s
}

// nextBranch continues the current step with the next branch, or continues with after.
func (s state) nextBranch(after step) state {
	if s.branch++; s.branch == branches {
		return s.then(after)
	}
	return s
}

func (s state) withWork(branch uint8, to status) state {
	s.work[branch] = to
	return s
}

// finish runs COMMIT PREPARED or ROLLBACK PREPARED, which changes nothing unless the branch is prepared.
func (s state) finish(branch uint8, outcome status) state {
	if s.work[branch] != prepared || s.hidden[branch] {
		return s
	}
	return s.withWork(branch, outcome)
}

func (s state) commitDecider() state {
	s.session, s.decider = ended, decider{work: true, mark: yes, messageMark: yes}
	return s
}

func (s state) replicateDecider() state {
	s.deciderStandby = s.decider
	return s
}

func (s state) replicateBranch(branch uint8) state {
	if s.work[branch] != undecided {
		s.workStandby[branch] = s.work[branch]
	}
	return s
}

func (s state) deleteMark() state {
	s.decider.mark = absent
	return s
}

// Fault is a violation of the promise of joint commits.
type Fault string

// The faults, from the worst to the least.
const (
	Split Fault = "split" // the databases, or the message, have ended differently
	Lie   Fault = "lie"   // the caller was told the wrong outcome
	Stuck Fault = "stuck" // the application is gone, and recovery cannot end a branch
)

// fault returns Split, Lie or "". Stuck is a property of a state's future.
func (s state) fault() Fault {
	ends := append(s.work[:], s.message)
	if s.session == ended && s.decider.work {
		ends = append(ends, committed)
	} else if s.session == ended {
		ends = append(ends, aborted)
	}
	outcome := undecided
	for _, end := range ends {
		if !end.ended() {
			continue
		}
		if outcome.ended() && end != outcome {
			return Split
		}
		outcome = end
	}
	if s.told.ended() && outcome.ended() && s.told != outcome {
		return Lie
	}
	return ""
}

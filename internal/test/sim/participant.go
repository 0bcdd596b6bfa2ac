package sim

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
)

// This file models the contract of docs/reference/participant-protocol.md, as far as the coordinator can observe it. All
// simulated participants respond according to this model, and all auditors check against it, so a new
// kind of call to participants is added here first.

// Outcome is the durable state of a branch at its participant.
type Outcome uint8

// The states of a branch at its participant.
const (
	Nothing Outcome = iota // the participant has no row for the branch
	Prepared
	Committed
	RolledBack // also the tombstone of a rollback that arrived before any work
	Refused
	ReadOnly
	Done   // an action was executed
	Undone // an action was compensated; also the tombstone of an early undo
)

func (o Outcome) String() string {
	return [...]string{"unknown", "prepared", "committed", "rolled back", "refused", "read-only", "done", "undone"}[o]
}

// Told returns the participant's response to a call and the resulting state of the branch. For the
// prepare of an unknown branch it returns Indefinite: the caller must then do the work and vote.
func (o Outcome) Told(phase shard.Phase) (shard.ResponseKind, Outcome) {
	switch phase {
	case shard.PhasePrepare:
		return [...]shard.ResponseKind{
			Nothing: shard.Indefinite, Prepared: shard.VoteYes, Committed: shard.VoteYes,
			RolledBack: shard.VoteNo, Refused: shard.VoteNo, ReadOnly: shard.VoteReadOnly,
		}[o], o
	case shard.PhaseCommit:
		switch o {
		case Prepared, Committed:
			return shard.Acknowledged, Committed
		case RolledBack, Refused:
			return shard.ReportsRolledBack, o
		case Nothing, ReadOnly, Done, Undone: // the participant never promised to commit
		}
		return shard.ReportsUnknown, o
	case shard.PhaseRollback:
		switch o {
		case Committed:
			return shard.ReportsCommitted, o
		case Refused:
			return shard.Acknowledged, o
		case Nothing, Prepared, RolledBack, ReadOnly, Done, Undone:
		}
		return shard.Acknowledged, RolledBack
	case shard.PhaseExecute, shard.PhaseValidate: // neither is durable
	case shard.PhaseDo, shard.PhaseUndo: // see Acted
	}
	return shard.Indefinite, o
}

// Acted is the counterpart of Told for the do and undo of an action. For the do of an unknown action it
// returns Indefinite: the caller must then do the work or refuse. A participant that stores the call's
// idempotency key responds to a retry as it did to the first attempt, without repeating the work.
func (o Outcome) Acted(phase shard.Phase) (shard.ResponseKind, Outcome) {
	switch {
	case phase == shard.PhaseDo && o == Done:
		return shard.Executed, o
	case phase == shard.PhaseDo && (o == Refused || o == Undone):
		return shard.Refused, o
	case phase == shard.PhaseUndo && o == Refused:
		return shard.Acknowledged, o
	case phase == shard.PhaseUndo:
		return shard.Acknowledged, Undone
	}
	return shard.Indefinite, o
}

// InDoubt reports whether only the coordinator can end the branch. The coordinator must neither forget
// such a branch nor end its transaction, and none may remain at the end of a run.
func (o Outcome) InDoubt() bool { return o == Prepared }

// Voted returns the state of a branch after the participant has cast the given vote.
func Voted(vote shard.ResponseKind, onePhase bool) Outcome {
	switch {
	case vote == shard.VoteNo:
		return Refused
	case vote == shard.VoteReadOnly:
		return ReadOnly
	case onePhase:
		return Committed
	}
	return Prepared
}

// Contradicts reports whether a response shows that the coordinator or the participant has violated the
// contract.
func Contradicts(c *shard.Call, answer shard.ResponseKind) bool {
	switch answer { //nolint:exhaustive // the other responses are consistent with the call
	case shard.ReportsUnknown, shard.ReportsRolledBack:
		return true
	case shard.ReportsCommitted: // a one-phase transaction is revoked without knowing whether it has committed
		return !c.OnePhase
	}
	return false
}

// Decision is the outcome of a transaction according to the log.
type Decision uint8

// The possible decisions.
const (
	Undecided Decision = iota
	Commit
	Abort
)

func (d Decision) String() string { return [...]string{"undecided", "commit", "abort"}[d] }

// Fits reports whether state o is legal for a branch at a correct participant while the log holds
// decision d. In a one-phase commit the participant decides, so it may be ahead of the log.
func (o Outcome) Fits(d Decision, onePhase bool) bool {
	switch o {
	case Committed:
		return d == Commit || onePhase && d == Undecided
	case RolledBack:
		return d == Abort || onePhase && d == Undecided
	case Refused:
		return d != Commit
	case Nothing, Prepared, ReadOnly, Done, Undone:
	}
	return true
}

// FitsAction is the counterpart of Fits for an action whose transaction has ended.
func (o Outcome) FitsAction(kind txn.ActionKind, d Decision) bool {
	switch {
	case kind == txn.Check:
		return true
	case d == Commit:
		return o == Done
	case kind == txn.Undoable:
		return o != Done
	}
	return o == Nothing // the action runs only after a commit, and there was none
}

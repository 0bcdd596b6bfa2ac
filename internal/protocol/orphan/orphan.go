// Package orphan says how a prepared branch ends if no open transaction will end it. The sweeps of the node and of the
// agents, `assent agent finish`, `assent agent rebind` and the exhaustive search all follow this table:
//
//	state          needs a ruling   a sweep             an operator may
//	unknown        yes              records the abort   (first has the abort recorded)
//	unrecorded     yes              reports             commit or roll back
//	aborted        yes              rolls back          roll back
//	expired        yes              reports             commit or roll back
//	restored       yes              reports             commit or roll back
//	committed      yes              commits             commit
//	committing     no               leaves it           commit
//	aborting       no               leaves it           roll back
//	any other      no               leaves it           do neither
//
// A branch is unrecorded if its transaction has aborted, and the record of that transaction lacks the branch. That is what
// an unknown id becomes once its abort is recorded. By the protocol's rule "Record first", no branch is prepared before the
// log has it. So the log has lost records, as when a volume returns to a snapshot, and one of them may have been a COMMIT.
//
// A ruling of the deciding database replaces the state's row:
//
//	commit                          commits             commit
//	rollback                        rolls back          roll back
//	lost                            reports             cancel, with the audited request of package recovery
//	any other                       reports             do neither
//
// A sweep also reports a branch instead of ending it if it belongs to another service, an operator has handled it, or it has
// lost its locks. Only a node has those facts, so an agent leaves every commit to the node's sweep.
package orphan

import (
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// State is what the coordinator knows about a branch's transaction. It may also be any other state of the API.
type State string

// The states that the table names.
const (
	Unknown    State = "unknown"    // there is no record, and the id may still begin
	Unrecorded State = "unrecorded" // aborted by a log that has lost the branch, and perhaps a commit
	Expired    State = "expired"
	Restored   State = "restored" // aborted, but the cluster that a restore has replaced may have committed it
	Paused     State = "held"     // the cluster records no abort until an operator releases it
	Committing State = "committing"
	Committed  State = "committed"
	Aborting   State = "aborting"
	Aborted    State = "aborted"
)

// StateOf returns the State for the fields state and restored of a transaction in the API.
func StateOf[S ~string](state S, restored bool) State {
	s := State(state)
	if restored && (s == Aborting || s == Aborted) {
		return Restored
	}
	return s
}

// ForBranch returns the state that applies to one prepared branch of a transaction in state s. recorded says whether the
// transaction's record has that branch.
func (s State) ForBranch(recorded bool) State {
	if s == Aborted && !recorded {
		return Unrecorded
	}
	return s
}

// Step is what a sweep does with a branch.
type Step uint8

// The steps of a sweep.
const (
	Leave       Step = iota // the coordinator will end the branch
	RecordAbort             // so that the id can never begin; the resulting state has the next step
	RollBack
	Commit
	Report // only an operator can end the branch
)

// Ending is a row of the table.
type Ending struct {
	Step Step
	// MayCommit and MayRollBack say what an operator may do without --force.
	MayCommit, MayRollBack bool
	// MayCancel means that an operator may roll the branch back although its transaction has committed.
	MayCancel bool
}

// Allows reports whether an operator may commit the branch, or else roll it back.
func (e Ending) Allows(commit bool) bool { return commit && e.MayCommit || !commit && e.MayRollBack }

var byState = map[State]struct {
	needsRuling bool
	Ending
}{
	Unknown:    {true, Ending{Step: RecordAbort}},
	Unrecorded: {true, Ending{Step: Report, MayCommit: true, MayRollBack: true}},
	Aborted:    {true, Ending{Step: RollBack, MayRollBack: true}},
	Expired:    {true, Ending{Step: Report, MayCommit: true, MayRollBack: true}},
	Restored:   {true, Ending{Step: Report, MayCommit: true, MayRollBack: true}},
	Committed:  {true, Ending{Step: Commit, MayCommit: true}},
	Committing: {false, Ending{Step: Leave, MayCommit: true}},
	Aborting:   {false, Ending{Step: Leave, MayRollBack: true}},
}

// NeedsRuling reports whether a local commit may contradict the state.
func (s State) NeedsRuling() bool { return byState[s].needsRuling }

// Next returns how a branch ends.
func Next(s State, r localcommit.Ruling) Ending {
	if r == localcommit.NoRuling {
		return byState[s].Ending
	}
	return Ruled(r)
}

// Ruled returns what a ruling alone allows.
func Ruled(r localcommit.Ruling) Ending {
	switch r {
	case localcommit.MustCommit:
		return Ending{Step: Commit, MayCommit: true}
	case localcommit.MustRollBack:
		return Ending{Step: RollBack, MayRollBack: true}
	case localcommit.MarkLost:
		return Ending{Step: Report, MayCancel: true}
	case localcommit.MustWait, localcommit.NoRuling:
	}
	return Ending{Step: Report} // also for a ruling of a later version
}

// RulingAfterCommit returns the ruling for a committed transaction, given what the deciding database now holds of its mark.
// A database that has lost the mark has lost the application's rows too, so a commit would complete a payment without its order.
func RulingAfterCommit(mark evidence.State) localcommit.Ruling {
	switch mark {
	case evidence.Committed, evidence.CleanedUp:
		return localcommit.NoRuling
	case evidence.Absent:
		return localcommit.MarkLost
	case evidence.Lost, evidence.Resolved, evidence.Unverifiable, evidence.NoResponse, evidence.Prepared, evidence.RolledBack:
	}
	return localcommit.MustWait
}

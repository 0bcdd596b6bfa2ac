package orphan

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

var states = []State{
	Unknown, Unrecorded, Expired, Restored, Paused, Committing, Committed, Aborting, Aborted, "active", "preparing", "of a later version",
}

func TestNothingContradictsARuling(t *testing.T) {
	for ruling, want := range map[localcommit.Ruling]Step{
		localcommit.MustCommit: Commit, localcommit.MustRollBack: RollBack, localcommit.MustWait: Report, localcommit.MarkLost: Report,
		"of a later version": Report, "": Report,
	} {
		for _, s := range states {
			if e := Next(s, ruling); e.Step != want || e.Allows(true) != (want == Commit) || e.Allows(false) != (want == RollBack) {
				t.Errorf("state %q with the ruling %q: %+v, want only step %d", s, ruling, e, want)
			}
		}
	}
}

func TestOnlyARecordedOutcomeLetsASweepEndABranch(t *testing.T) {
	for _, s := range states {
		e := Next(s, localcommit.NoRuling)
		if (e.Step == Commit) != (s == Committed) || (e.Step == RollBack) != (s == Aborted) || (e.Step == RecordAbort) != (s == Unknown) {
			t.Errorf("state %q has step %d", s, e.Step)
		}
	}
}

func TestSweepRollsBackAnUnrecordedBranchOnlyOnARuling(t *testing.T) {
	for _, s := range states {
		if Next(s.ForBranch(false), localcommit.NoRuling).Step == RollBack || s.ForBranch(true) != s {
			t.Errorf("state %q becomes %q without the branch, and %q with it", s, s.ForBranch(false), s.ForBranch(true))
		}
	}
}

func TestOperatorChoosesOnlyIfTheOutcomeIsLost(t *testing.T) {
	for _, s := range states {
		e, lost := Next(s, localcommit.NoRuling), s == Unrecorded || s == Expired || s == Restored
		if e.MayCommit != (lost || s == Committing || s == Committed) || e.MayRollBack != (lost || s == Aborting || s == Aborted) {
			t.Errorf("state %q allows %+v", s, e)
		}
		if s.NeedsRuling() != (lost || s == Unknown || s == Aborted || s == Committed) {
			t.Errorf("state %q needs a ruling: %t", s, s.NeedsRuling())
		}
	}
}

func TestCommittedBranchIsCanceledOnlyIfItsMarkIsProvablyLost(t *testing.T) {
	commit, wait := Ending{Step: Commit, MayCommit: true}, Ending{Step: Report}
	for mark, want := range map[evidence.State]Ending{
		evidence.Committed: commit, evidence.CleanedUp: commit,
		evidence.Absent: {Step: Report, MayCancel: true},
		evidence.Lost:   wait, evidence.Resolved: wait, evidence.NoResponse: wait, evidence.Unverifiable: wait,
	} {
		if got := Next(Committed, RulingAfterCommit(mark)); got != want {
			t.Errorf("the mark is %s: %+v, want %+v", mark, got, want)
		}
	}
}

func TestRestoreCastsDoubtOnlyOnAnAbort(t *testing.T) {
	for state, want := range map[string]State{"aborting": Restored, "aborted": Restored, "committed": Committed, "preparing": "preparing"} {
		if got, ordinary := StateOf(state, true), StateOf(state, false); got != want || ordinary != State(state) {
			t.Errorf("%s is %q after a restore and %q otherwise, want %q and %q", state, got, ordinary, want, state)
		}
	}
}

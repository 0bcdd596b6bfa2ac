package outcome

import (
	"errors"
	"testing"
)

func TestDecisionAfterDiscardIsAcknowledgedWithoutWork(t *testing.T) {
	for decision, want := range map[Kind]string{Commit: Committed, Rollback: RolledBack} {
		discarded, result, err := Repair{Decision: decision, Discard: true}.Next(Row{State: Prepared}, Stamp{})
		if err != nil || discarded.Work || result != Discarded {
			t.Fatalf("discard for a %s = %+v, %q, %v", decision, discarded, result, err)
		}
		for _, kind := range []Kind{decision, Status} {
			if step, err := Next(discarded.Row, Call{Kind: kind}); err != nil || step.Work || step.Response.Value != want {
				t.Errorf("%s after a discard = %+v, %v; want %s without work", kind, step, err, want)
			}
		}
	}
}

func TestRepairChangesOnlyPreparedRows(t *testing.T) {
	for row, want := range map[Row]string{
		{}: NotReserved, {State: Refused, Reason: Discarded}: NotReserved, {State: ReadOnly}: NotReserved,
		{State: Committed}: AlreadyConfirmed, {State: RolledBack}: AlreadyCanceled, {State: Committed, Reason: Discarded}: AlreadyDiscarded,
	} {
		for _, r := range []Repair{{Decision: Commit}, {Decision: Commit, Discard: true}, {Decision: Rollback}, {Decision: Rollback, Discard: true}} {
			if step, result, err := r.Next(row, Stamp{Term: 2}); err != nil || step.Work || step.Row != row || result != want {
				t.Errorf("%+v of %+v = %+v, %q, %v; want %s", r, row, step, result, err, want)
			}
		}
	}
}

func TestRepairFromDeposedLeaderIsStale(t *testing.T) {
	_, _, err := Repair{Decision: Commit, Discard: true}.Next(Row{State: Prepared, Stamp: Stamp{Term: 2}}, Stamp{Term: 1})
	if !errors.Is(err, ErrStale) {
		t.Errorf("error = %v, want a stale call", err)
	}
}

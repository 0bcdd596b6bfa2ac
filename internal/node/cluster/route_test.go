package cluster

import (
	"errors"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// The rejection of a retry does not prove that an earlier attempt had no effect, unless the rejection follows from the
// transaction's record.
func TestRejectedRetryDoesNotRuleOutALostAttempt(t *testing.T) {
	for i, c := range []struct {
		call            interface{ afterLostAttempt(error) error }
		rejection, want reason.Code
	}{
		{submitCall, reason.UnknownService, reason.OutcomeUnknown},
		{submitCall, reason.IDConflict, reason.IDConflict},
		{rollbackCall, reason.NotOwner, reason.NotOwner},
		{beginCall, reason.Overloaded, reason.OutcomeUnknown},
		{enlistCall, reason.AlreadyDecided, reason.OutcomeUnknown},
		{enlistCall, reason.NotFound, reason.OutcomeUnknown},
		{enlistCall, reason.StepConflict, reason.StepConflict},
		{commitCall, reason.IDExpired, reason.OutcomeUnknown},
		{rollbackCall, reason.AlreadyCommitted, reason.AlreadyCommitted},
		{deleteServiceCall, reason.NotFound, reason.OutcomeUnknown},
		{resolveCall, reason.NotAHazard, reason.OutcomeUnknown},
		{transactionCall, reason.NotFound, reason.NotFound},
		{dropMemberCall, reason.UnknownMember, reason.UnknownMember},
	} {
		var got *reason.Error
		if err := c.call.afterLostAttempt(reason.New(c.rejection, "", "rejected")); !errors.As(err, &got) || got.Code != c.want {
			t.Errorf("case %d, rejected with %s: got %v, want %s", i, c.rejection, err, c.want)
		}
	}
	if err := submitCall.afterLostAttempt(nil); err != nil {
		t.Errorf("a success became: %v", err)
	}
}

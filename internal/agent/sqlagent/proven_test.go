package sqlagent

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/participant"
)

func TestDistrustEndsWithALaterRehearsal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		in := invocation{template: &template{definition: &definition{Confirm: make([]templateStatement, 1)}}}
		expect := func(when string, want bool) {
			t.Helper()
			if got := in.isProven(participant.PhaseCommit); got != want {
				t.Errorf("%s: proven = %t, want %t", when, got, want)
			}
		}
		in.markProven(participant.PhaseCommit)
		expect("before the failure", true)
		in.definition.proven.distrust()
		in.markProven(participant.PhaseCommit)
		expect("after a rehearsal soon after the failure", false)
		time.Sleep(distrustFor)
		expect("without a later rehearsal", false)
		in.markProven(participant.PhaseCommit)
		expect("after a later rehearsal", true)
	})
}

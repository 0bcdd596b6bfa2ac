package actions

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

// After a wrong clock has been corrected, no leader sends a message or times out a saga early.
func TestSeedsWithCorrectedClocks(t *testing.T) {
	sim.Seeds(t, 50, RunClocks).MustMeet(clockSituations...)
}

// Log time stands still for the entry after a clock is corrected, so that entry can end a transaction and forget it.
func TestAuditorSeesADecisionThatIsForgottenAtOnce(t *testing.T) {
	if r := RunClocks(1041000286, nil); r.Failure != "" {
		t.Error(r.Failure)
	}
}

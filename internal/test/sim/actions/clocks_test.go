package actions

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

// After a wrong clock has been corrected, no leader sends a message or times out a saga early.
func TestSeedsWithCorrectedClocks(t *testing.T) {
	sim.Seeds(t, 50, RunClocks).MustMeet(clockSituations...)
}

package actions

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

// TestRestoreSeeds checks that whatever a restore leaves half done is listed as a hazard.
func TestRestoreSeeds(t *testing.T) {
	sim.Seeds(t, 100, RunRestores).MustMeet(Restored, Diverged, RestoredChecked)
}

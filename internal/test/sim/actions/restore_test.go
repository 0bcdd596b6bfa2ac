package actions

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

// TestRestoreSeeds checks that whatever a restore leaves half done is listed as a hazard.
func TestRestoreSeeds(t *testing.T) {
	sim.Seeds(t, 100, RunRestores).MustMeet(Restored, Diverged, RestoredChecked)
}

// In this run, a repeated request to commit is applied between a check's response and the record of that response.
func TestCheckIsNotCalledAgainAfterItsResponse(t *testing.T) {
	if result := RunRestores(1798716019040, nil); result.Failure != "" {
		t.Error(result.Failure)
	}
}

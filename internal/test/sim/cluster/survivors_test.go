package cluster

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

// A cluster that is restored from survivors never takes an uncommitted entry for committed, keeps the locks that are
// still needed, and reports every transaction that it ends differently.
func TestRestoreFromSurvivors(t *testing.T) {
	sim.Seeds(t, 500, RunSurvivors).MustMeet(survivorSituations...)
}

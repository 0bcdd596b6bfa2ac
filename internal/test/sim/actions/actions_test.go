package actions

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

// Under any faults, actions are run, undone or skipped according to their transaction's
// outcome.
func TestSeeds(t *testing.T) { sim.Seeds(t, 200, Run).MustMeet(situations...) }

// The same seed produces the same run.
func TestSameSeed(t *testing.T) { sim.SameSeed(t, 3, Run) }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

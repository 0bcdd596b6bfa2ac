package single

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

// TestSeeds runs a batch of seeds. Each must keep every invariant, and together
// they must meet every situation.
func TestSeeds(t *testing.T) { sim.Seeds(t, 400, Run).MustMeet(situations...) }

// TestSameSeed: a seed is a run.
func TestSameSeed(t *testing.T) { sim.SameSeed(t, 10, Run) }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

package actions

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

// TestSeeds: whatever goes wrong, actions are done, undone or left alone as their transactions say.
func TestSeeds(t *testing.T) { sim.Seeds(t, 200, Run).MustMeet(situations...) }

// TestSameSeed: a seed is a run.
func TestSameSeed(t *testing.T) { sim.SameSeed(t, 3, Run) }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

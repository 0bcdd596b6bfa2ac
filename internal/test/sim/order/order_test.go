package order

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

func TestSeeds(t *testing.T) { sim.Seeds(t, 300, Run).MustMeet(situations...) }

func TestSeedsFollowTheLocalCommit(t *testing.T) {
	sim.Seeds(t, 200, RunLocalCommits).MustMeet(localSituations...)
}

func TestSameSeed(t *testing.T) {
	sim.SameSeed(t, 3, Run)
	sim.SameSeed(t, 1, RunLocalCommits)
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

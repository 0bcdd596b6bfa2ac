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

// In this run's backup, a transaction still waits for locks that their shard has already released in part.
func TestRestoredLocalCommitGetsItsLocks(t *testing.T) {
	if result := RunLocalCommits(1798716000321, nil); result.Failure != "" {
		t.Error(result.Failure)
	}
}

func TestSameSeed(t *testing.T) {
	sim.SameSeed(t, 3, Run)
	sim.SameSeed(t, 1, RunLocalCommits)
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

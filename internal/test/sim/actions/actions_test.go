package actions

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

// Under any faults, actions are run, undone or skipped according to their transaction's
// outcome.
func TestSeeds(t *testing.T) { sim.Seeds(t, 200, Run).MustMeet(situations...) }

// The default seeds do not reach these correct runs, which the auditor must accept.
func TestRareRunsPassTheAudit(t *testing.T) {
	for name, result := range map[string]sim.Result{
		"a deposed leader retries an action after the rollback of its read-only dependency": Run(1798716000347, nil),
		"a service forgets a step that a restore has lost, before the decision":             RunRestores(1798716000107, nil),
		"a doubted action is compensated before its settlement is recorded":                 Run(1798716002186, nil),
	} {
		if result.Failure != "" {
			t.Errorf("%s: %s", name, result.Failure)
		}
	}
}

// The same seed produces the same run.
func TestSameSeed(t *testing.T) { sim.SameSeed(t, 3, Run) }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

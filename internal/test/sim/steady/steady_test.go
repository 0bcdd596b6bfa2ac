package steady

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/sim"
)

func swarm(seed uint64, lines *sim.Lines) sim.Result { return Run(seed, Swarm(seed), lines).Result }

// A fault does not affect transactions that do not use the faulty component.
func TestFaultsSpareUnrelatedTransactions(t *testing.T) {
	sim.Seeds(t, 16, swarm).MustMeet(situations...)
}

// The same seed produces the same run.
func TestSameSeed(t *testing.T) { sim.SameSeed(t, 2, swarm) }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

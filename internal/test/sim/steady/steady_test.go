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

// With many services and an early backup, shard 0 first uses most services after the restore.
func TestServicesStayRegisteredAfterARestore(t *testing.T) {
	r := Run(1, Options{
		Shards: 2, Services: 70, Groups: 20, AnswerUs: ms, RetentionMs: 5_000,
		EveryUs: second, CalmUs: minute, TroubleUs: minute, BackupUs: 10 * second,
	}, nil)
	if r.Failure != "" || r.Met[Restored] != 1 {
		t.Fatalf("after %d restores: %s", r.Met[Restored], r.Failure)
	}
}

// The same seed produces the same run.
func TestSameSeed(t *testing.T) { sim.SameSeed(t, 2, swarm) }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

package driver_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Once a transaction is reported as completed, every API agrees, even before the
// acknowledgement is logged. The next leader calls the participant again.
func TestCompletionIsReportedConsistently(t *testing.T) {
	s := start(t, func(cfg *shard.Config) { cfg.AckLingerUs = 3_600_000_000 })
	f := newFake(t, "f")
	s.register(f, nil)
	sub := wire.Submission{ID: driver.NewID().String(), Operations: []wire.Operation{op("f", "k")}, Wait: wire.WaitCompleted}
	look := func(when string) {
		t.Helper()
		if tx := s.submit(sub); tx.State != "committed" || tx.Ended.IsZero() || tx.Branches[0].State != "committed" {
			t.Errorf("%s: %+v", when, tx)
		}
		if tx, err := s.driver.Transaction(t.Context(), sub.ID); err != nil || tx.State != "committed" {
			t.Errorf("%s, on lookup: %+v, %v", when, tx, err)
		}
		for state, want := range map[wire.ListState]int{"committed": 1, "committing": 0, "": 1} {
			p, err := s.driver.Transactions(t.Context(), wire.ListQuery{State: state})
			if err != nil || len(p.Transactions) != want {
				t.Errorf("%s: %d transactions are listed as %q, %v", when, len(p.Transactions), state, err)
			}
		}
		if v, err := s.driver.Service(t.Context(), "f"); err != nil || v.OpenTransactions != 0 {
			t.Errorf("%s: %+v, %v", when, v, err)
		}
	}
	look("first leader")
	s.restart()
	look("next leader")
	if n := f.count("commit "); n != 2 {
		t.Errorf("%d commit calls, want 2", n)
	}
}

package sweep

import (
	"cmp"
	"errors"
	"log/slog"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/orphan"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestCommitOfARevivedBranchIsRetried(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) {
			w.add(ours, "committed")
			w.prepared[0].HoldsLocks = true
			w.endErr = errors.New("status 503")
		})
		w.after(oneSweep, func() {
			if causes(s) != wire.OrphanCommitted || s.Report().Orphans[0].Error != "status 503" {
				t.Errorf("report = %+v, want a committed orphan with the error", s.Report())
			}
			w.endErr = nil
		})
		w.after(firstBackoff+oneSweep, func() {
			if len(w.prepared) > 0 || causes(s) != "" {
				t.Errorf("after the retry: %+v", s.Report())
			}
		})
	})
}

func TestOnlyUntouchedCommittedBranchesAreRevived(t *testing.T) {
	for _, c := range []struct {
		branch         wire.Branch
		restored, want bool
	}{
		{branch: wire.Branch{Service: "bank", State: "committed"}, want: true},
		{branch: wire.Branch{Service: "bank", State: "hazard", Hazard: "unknown"}, want: true},
		{branch: wire.Branch{Service: "bank", State: "hazard", Hazard: "unknown", Resolution: "repaired"}},
		{branch: wire.Branch{Service: "bank", State: "hazard", Hazard: "rolled_back"}},
		{branch: wire.Branch{Service: "bank", State: "committed", Settlement: &wire.Settlement{}}},
		{branch: wire.Branch{Service: "bank", State: "committed"}, restored: true},
		{branch: wire.Branch{Service: "bank", State: "read_only"}},
		{branch: wire.Branch{Service: "shop", State: "committed"}},
	} {
		tx := &wire.Transaction{State: "committed", Restored: c.restored, Branches: []wire.Branch{c.branch}}
		if got := Revived(tx, "bank", 1); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
		if Revived(tx, "bank", 0) || Revived(tx, "bank", 2) {
			t.Errorf("%+v: a branch that the transaction lacks is revived", c)
		}
	}
}

func TestRevivedBranchIsNotCommittedWithoutItsMark(t *testing.T) {
	decided := wire.Transaction{State: "committed", Branches: []wire.Branch{{Service: "bank"}, {Service: "shop", When: "check"}}}
	for _, check := range []wire.OrphanCheck{
		{Ruling: localcommit.NoRuling},
		{Ruling: localcommit.MarkLost, Cause: wire.OrphanMarkLost},
		{Ruling: localcommit.MustWait, Cause: wire.OrphanUnchecked},
	} {
		s := New(&world{onCheck: func(wire.OrphanQuery) (wire.OrphanCheck, error) { return check, nil }}, ours, slog.New(slog.DiscardHandler))
		b := suspect{verdict: verdict{cause: wire.OrphanCommitted, commit: true}}
		s.check(t.Context(), &b, "shop", nil)
		if !Inconclusive(orphan.Committed, &decided) || b.commit != (check.Cause == "") || b.cause != cmp.Or(check.Cause, wire.OrphanCommitted) {
			t.Errorf("after the ruling %s: %+v", check.Ruling, b)
		}
	}
}

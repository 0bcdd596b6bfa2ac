package sweep

import (
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestSilentDatabaseIsCalledOncePerSweepUntilItResponds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		calls := 0
		w, s := start(t, func(w *world) {
			for i := range 3 {
				w.add(ours, "unknown")
				w.prepared[i].DecidedBy = "shop"
			}
			w.onCheck = func(q wire.OrphanQuery) (wire.OrphanCheck, error) {
				if !slices.Contains(q.Skip, q.DecidedBy) {
					calls++
				}
				return wire.OrphanCheck{Ruling: localcommit.MustWait, Cause: wire.OrphanUnchecked, Error: "timeout", Silent: []string{"shop"}}, nil
			}
		})
		w.after(oneSweep, func() {
			if got := causes(s); calls != 1 || w.ended != 0 || got != "unchecked unchecked unchecked" {
				t.Errorf("%d calls, %d branches ended, causes %q", calls, w.ended, got)
			}
			w.onCheck = func(wire.OrphanQuery) (wire.OrphanCheck, error) {
				return wire.OrphanCheck{Ruling: localcommit.MustRollBack}, nil
			}
		})
		w.after(firstBackoff+oneSweep, func() {
			if w.ended != 3 || causes(s) != "" {
				t.Errorf("after the retry: %d branches ended, %+v", w.ended, s.Report())
			}
		})
	})
}

func TestFailedCheckEndsNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) {
			w.add(ours, "unknown")
			w.onCheck = func(wire.OrphanQuery) (wire.OrphanCheck, error) { return wire.OrphanCheck{}, errors.New("no leader") }
		})
		w.after(oneSweep, func() {
			if w.ended != 0 || causes(s) != wire.OrphanUnchecked {
				t.Errorf("%d branches ended, %+v", w.ended, s.Report())
			}
		})
	})
}

func TestMarkedBranchThatAnOperatorHasHandledIsOnlyReported(t *testing.T) {
	s := New(&world{onCheck: func(wire.OrphanQuery) (wire.OrphanCheck, error) {
		return wire.OrphanCheck{Ruling: localcommit.MustCommit, Cause: wire.OrphanMarked}, nil
	}}, ours, slog.New(slog.DiscardHandler))
	for _, handled := range []bool{false, true} {
		b := suspect{verdict: verdict{cause: wire.OrphanRestored, handled: handled}}
		if s.check(t.Context(), &b, "shop", nil); b.commit == handled || b.cause != wire.OrphanMarked {
			t.Errorf("handled = %t: %+v", handled, b)
		}
	}
}

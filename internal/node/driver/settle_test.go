package driver_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// An operator settles a branch that its participant will never finish. The settlement survives
// a restart, and the payloads stay readable until it is resolved.
func TestSettlementSurvivesRestartAndKeepsPayloads(t *testing.T) {
	s := start(t, nil)
	a, lost := newFake(t, "a"), newFake(t, "lost")
	s.register(a, nil)
	s.register(lost, nil)
	lost.script(func(phase string) (int, string) {
		if phase == "commit" {
			return 500, `{}`
		}
		return 200, testkit.Agree(phase)
	})
	got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x"), op("lost", "y")}})
	for _, wrong := range []struct{ id, branch, outcome, why string }{
		{"x", "2", "committed", "seen"}, {got.ID, "0", "committed", "seen"}, {got.ID, "2", "prepared", "seen"}, {got.ID, "2", "committed", ""},
	} {
		if _, err := s.driver.Settle(t.Context(), wrong.id, wrong.branch, wire.Settlement{Outcome: wrong.outcome, Reason: wrong.why}); err == nil {
			t.Errorf("taken: %+v", wrong)
		}
	}
	found := wire.Settlement{Outcome: "committed", Reason: "seen in a copy", DryRun: true, Force: true}
	would, err := s.driver.Settle(t.Context(), got.ID, "2", found)
	if err != nil || !slices.Equal(would.Releases, []string{"lost/y"}) && !slices.Equal(would.Releases, []string{"a/x", "lost/y"}) {
		t.Fatalf("dry run = %+v, %v; want it to release the branch's keys", would, err)
	}
	if now, err := s.driver.Transaction(t.Context(), got.ID); err != nil || now.State != "committing" {
		t.Fatalf("a dry run changed the transaction: %+v %v", now, err)
	}
	if _, err := s.driver.Settle(t.Context(), driver.NewID().String(), "1", found); code(err) != reason.NotFound || strings.Contains(err.Error(), "retry it with the same id") {
		t.Errorf("the error must not advise an operator to retry the transaction: %v", err)
	}
	found.DryRun = false
	testkit.Await(s.t, "it is settled, and a has acknowledged", func() bool {
		ended, err := s.driver.Settle(t.Context(), got.ID, "2", found)
		if err != nil {
			t.Fatal(err)
		}
		return ended.State == "committed"
	})
	s.restart()
	var kept wire.Transaction
	testkit.Await(s.t, "a has acknowledged again, if that was not recorded", func() bool {
		if kept, err = s.driver.Transaction(t.Context(), got.ID); err != nil || kept.Hazard {
			t.Fatalf("transaction = %+v, %v; want no hazard", kept, err)
		}
		return kept.State == "committed"
	})
	if b := kept.Branches[1]; b.Settlement == nil || b.Settlement.Reason != found.Reason || b.Settlement.At.IsZero() || len(b.Payloads) != 1 || len(kept.Branches[0].Payloads) != 0 {
		t.Fatalf("branches = %+v, want a settlement and a payload on the second only", kept.Branches)
	}
	found.Outcome = "rolled_back"
	_, err = s.driver.Settle(t.Context(), got.ID, "2", found)
	wantCode(t, err, reason.AlreadySettled)
	if open, err := s.driver.Transactions(t.Context(), wire.ListQuery{State: "hazard"}); err != nil || len(open.Transactions) != 1 {
		t.Fatalf("hazards = %+v, %v; want one", open, err)
	}
	if closed, err := s.driver.Resolve(t.Context(), got.ID, wire.Resolution{Note: "done"}); err != nil || closed.Branches[1].Resolution != "done" || closed.Branches[1].Payloads != nil {
		t.Fatalf("Resolve = %+v, %v; want a resolution and no payloads", closed, err)
	}
}

func TestSettledAsDecidedIsDistinctFromHazard(t *testing.T) {
	o := startObserved(t, 1)
	lost := newFake(t, "lost")
	o.register(newFake(t, "a"), nil)
	o.register(lost, nil)
	lost.script(func(phase string) (int, string) {
		if phase == "commit" {
			return 500, `{}`
		}
		return 200, testkit.Agree(phase)
	})
	var last string
	for _, outcome := range []string{"committed", "committed", "rolled_back"} {
		last = o.submit(wire.Submission{Operations: []wire.Operation{op("a", "x"), op("lost", "y")}}).ID
		if _, err := o.driver.Settle(t.Context(), last, "2", wire.Settlement{Outcome: outcome, Reason: "seen", Force: true}); err != nil {
			t.Fatal(err)
		}
	}
	o.meters("settled", map[string]float64{"hazards_open": 3})
	page, err := o.driver.Transactions(t.Context(), wire.ListQuery{State: "hazard", Hazard: true, PageSize: 1})
	if err != nil || len(page.Transactions) != 1 || page.Transactions[0].ID != last || page.NextPageToken != "" {
		t.Errorf("list = %+v, %v; want only the last transaction", page, err)
	}
}

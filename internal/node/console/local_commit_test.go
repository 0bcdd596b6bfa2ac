package console

import (
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestTransactionShowsItsWaitForTheLocalCommit(t *testing.T) {
	began := time.Now()
	pending := &wire.Transaction{State: "preparing", Began: began, Granted: began, Branches: []wire.Branch{
		{Service: "bank", State: "prepared"}, {Service: "shop", Action: "assent.check.postgres", When: "check", State: "waiting"},
	}}
	if pendingCheck(pending) != nil {
		t.Error("before READY, it times out and rolls back like any other")
	}
	pending.Ready, pending.AwaitsLocalCommit = began.Add(time.Second), true
	if s := summarizeStatus(pending); s.Why != "Waiting for its local commit at shop" || s.Check() == nil {
		t.Errorf("status = %q, with the check %v", s.Why, s.Check())
	}
	if name := (branch{pending.LocalCheck()}).fullName(); name != "shop" {
		t.Errorf("the check is named %q, want the service alone", name)
	}
	bars := timelineOf(pending, began.Add(time.Minute)).Bars
	if !slices.ContainsFunc(bars, func(b bar) bool { return b.Phase == "Local commit" }) {
		t.Errorf("the timeline lacks the local commit: %+v", bars)
	}
}

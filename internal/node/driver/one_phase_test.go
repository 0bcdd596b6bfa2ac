package driver_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func onePhase(spec *wire.ServiceSpec) { spec.Capabilities = []string{"one_phase", "tombstone"} }

// A one-phase transaction whose prepare was never delivered can be aborted by its timeout or
// its client. It releases its keys and does not run when the service returns.
func TestUndeliveredOnePhaseTransactionCanAbort(t *testing.T) {
	s := start(t, nil)
	a := newFake(t, "a")
	s.register(a, onePhase)
	a.srv.Close()
	for range 2 { // the second does not wait for the first one's key
		got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}, Timeout: 300 * time.Millisecond})
		if got.State != "aborted" || got.Abort.Reason != reason.Timeout || got.Abort.Service != "a" {
			t.Fatalf("transaction = %+v, abort = %+v; want a timeout at a", got, got.Abort)
		}
	}
	got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}, Timeout: time.Hour, Wait: wire.WaitNone})
	rolled, err := s.driver.Rollback(t.Context(), got.ID)
	if err != nil || rolled.State != "aborted" {
		t.Fatalf("Rollback = %+v, %v; want aborted", rolled, err)
	}
	back := newFake(t, "a")
	s.register(back, onePhase)
	if got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}}); got.State != "committed" || back.count("") != 1 {
		t.Fatalf("transaction = %+v after calls %v, want committed in one call", got, back.got)
	}
}

// A one-phase prepare without a response may have committed, so no abort is reported until the
// participant confirms it.
func TestOnePhaseAbortWaitsForAnUnresponsiveParticipant(t *testing.T) {
	for outcome, want := range map[string]wire.TxnState{"committed": "committed", "rolled_back": "aborted"} {
		t.Run(outcome, func(t *testing.T) {
			s := start(t, nil)
			a := newFake(t, "a")
			s.register(a, onePhase)
			a.script(func(string) (int, string) { return 503, "" })
			got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}, Timeout: 100 * time.Millisecond, Wait: wire.WaitNone})
			testkit.Await(s.t, "the participant receives a rollback", func() bool { return a.count("rollback") > 0 })
			testkit.Await(s.t, "Rollback reports that the outcome is pending", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				told, err := s.driver.Rollback(ctx, got.ID)
				var refused *reason.Error
				if !errors.As(err, &refused) || refused.Code != reason.OnePhasePending {
					return false
				}
				if !strings.Contains(refused.Hint, "settle") {
					t.Errorf("the hint does not mention settling: %+v", refused)
				}
				if told.State != "preparing" || told.Branches[0].State != "rolling_back" || told.Abort != nil {
					t.Errorf("transaction = %+v, want preparing with its branch rolling back", told)
				}
				return true
			})
			s.close()
			prepares := a.count("prepare")
			s.open() // the next leader continues the rollback
			a.script(func(phase string) (int, string) {
				if outcome == "committed" {
					return 409, `{"outcome":"committed"}`
				}
				return 200, testkit.Agree(phase)
			})
			end, err := s.driver.Transaction(t.Context(), got.ID)
			if err != nil || end.State != want {
				t.Errorf("unexpected outcome: %+v, %v", end, err)
			}
			// Only a branch that has committed is prepared again, for its results. This one does not repeat its vote.
			asks := map[bool]int{true: 1}[outcome == "committed"]
			if n := a.count("prepare") - prepares; n != asks || end.Branches[0].Omitted != (asks == 1) {
				t.Errorf("%d prepares after the rollback request, want %d; branch = %+v", n, asks, end.Branches[0])
			}
		})
	}
}

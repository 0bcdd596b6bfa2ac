package driver_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

func onePhase(spec *wire.ServiceSpec) { spec.Capabilities = []string{"one_phase", "tombstone"} }

// What has reached nobody is aborted at its timeout and by its client, gives back its keys, and
// does not happen when the service is there again.
func TestOnePhaseWithoutParticipant(t *testing.T) {
	s := start(t, nil)
	a := newFake(t, "a")
	s.register(a, onePhase)
	a.srv.Close()
	for range 2 { // the second does not wait for the first one's key
		got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}, Timeout: 300 * time.Millisecond})
		if got.State != "aborted" || got.Abort.Reason != reason.Timeout || got.Abort.Service != "a" {
			t.Fatalf("%+v %+v", got, got.Abort)
		}
	}
	got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}, Timeout: time.Hour, Wait: wire.WaitNone})
	rolled, err := s.node.Rollback(t.Context(), got.ID)
	if err != nil || rolled.State != "aborted" {
		t.Fatalf("%+v, %v", rolled, err)
	}
	back := newFake(t, "a")
	s.register(back, onePhase)
	if got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}}); got.State != "committed" || back.count("") != 1 {
		t.Fatalf("%+v after %v", got, back.got)
	}
}

// A prepare that was not answered may have committed: until the participant says so, nobody is
// told that it has aborted.
func TestOnePhaseOfSilentParticipant(t *testing.T) {
	for outcome, want := range map[string]string{"committed": "committed", "rolled_back": "aborted"} {
		t.Run(outcome, func(t *testing.T) {
			s := start(t, nil)
			a := newFake(t, "a")
			s.register(a, onePhase)
			a.script(func(string) (int, string) { return 503, "" })
			got := s.submit(wire.Submission{Operations: []wire.Operation{op("a", "x")}, Timeout: 100 * time.Millisecond, Wait: wire.WaitNone})
			s.eventually("the rollback is asked for", func() bool { return a.count("rollback") > 0 })
			s.eventually("who asks for a rollback is told that it is pending", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				told, err := s.node.Rollback(ctx, got.ID)
				var refused *reason.Error
				if !errors.As(err, &refused) || refused.Code != reason.OnePhasePending {
					return false
				}
				if !strings.Contains(refused.Hint, "settle") {
					t.Errorf("no way out if the service is gone for good: %+v", refused)
				}
				if told.State != "preparing" || told.Branches[0].State != "rolling_back" || told.Abort != nil {
					t.Errorf("%+v", told)
				}
				return true
			})
			s.close()
			prepares := a.count("prepare")
			s.open() // the next leader goes on with it
			a.script(func(string) (int, string) {
				if outcome == "committed" {
					return 409, `{"outcome":"committed"}`
				}
				return 200, ""
			})
			end, err := s.node.Transaction(t.Context(), got.ID)
			if err != nil || end.State != want {
				t.Errorf("%+v, %v", end, err)
			}
			if n := a.count("prepare"); n != prepares {
				t.Errorf("%d prepares after the rollback was asked for", n-prepares)
			}
		})
	}
}

package assenttest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/participant"
)

func submit(t *testing.T, c *assenttest.Coordinator, timeout time.Duration, payload any, services ...string) (*assent.Transaction, error) {
	t.Helper()
	s := assent.Submission{Timeout: timeout}
	for _, name := range services {
		s.Operations = append(s.Operations, assent.Operation{Service: name, Payload: payload, Locks: []assent.Lock{assent.Exclusive("k")}})
	}
	return c.Client.Submit(t.Context(), s)
}

// The client sees a fake service's scripted response as it would see a real one.
func TestScriptedResponsesReachTheClient(t *testing.T) {
	for name, c := range map[string]struct {
		answer  assenttest.Answer
		reason  string // the abort reason, or empty for a commit
		outcome participant.Outcome
		results string
	}{
		"yes":           {assenttest.Yes(map[string]int{"left": 7}), "", participant.OutcomeCommitted, `[{"left":7}]`},
		"slow":          {assenttest.Slow(50*time.Millisecond, assenttest.Yes("late")), "", participant.OutcomeCommitted, `["late"]`},
		"read only":     {assenttest.ReadOnly(7), "", participant.OutcomePrepared, `[7]`},
		"no":            {assenttest.No("sold out"), assent.ReasonVotedNo, participant.OutcomeRolledBack, ""},
		"silent":        {assenttest.Silent, assent.ReasonTimeout, participant.OutcomeRolledBack, ""},
		"broken":        {assenttest.Broken, assent.ReasonTimeout, participant.OutcomeRolledBack, ""},
		"not JSON":      {assenttest.Yes(func() {}), assent.ReasonTimeout, participant.OutcomeRolledBack, ""},
		"another error": {func(context.Context, json.RawMessage) (any, error) { return nil, errors.New("no disk") }, assent.ReasonTimeout, participant.OutcomeRolledBack, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			coordinator := assenttest.Start(t)
			told, other := coordinator.Service("told"), coordinator.Service("other")
			told.Answer(c.answer)
			timeout := 10 * time.Second
			if c.reason == assent.ReasonTimeout {
				timeout = 100 * time.Millisecond
			}
			got, err := submit(t, coordinator, timeout, 1, "told", "other")
			var aborted *assent.AbortedError
			if c.reason == "" && err != nil || c.reason != "" && (!errors.As(err, &aborted) || aborted.Reason != c.reason || aborted.Service != "told") {
				t.Fatalf("unexpected outcome %+v, %v", got, err)
			}
			if c.reason != "" {
				told.RolledBack(1)
				other.RolledBack(1)
				return
			}
			other.Committed(1)
			i := slices.IndexFunc(got.Branches, func(b assent.Branch) bool { return b.Service == "told" })
			if results, err := json.Marshal(got.Branches[i].RawResults); err != nil || string(results) != c.results {
				t.Errorf("results %s, %v", results, err)
			}
			if c.outcome == participant.OutcomeCommitted {
				told.Committed(1)
			}
			if b := told.Branches(); len(b) != 1 || b[0].Outcome != c.outcome || b[0].Transaction != got.ID || len(b[0].Payloads) != 1 {
				t.Errorf("branches = %+v, want one with this case's outcome and payload", b)
			}
		})
	}
}

// An interactive transaction acts on a value that it has read, and the service can refuse.
func TestFakeServiceExecutesOrRefusesSteps(t *testing.T) {
	c := assenttest.Start(t)
	bank := c.Service("bank")
	bank.Answer(func(_ context.Context, payload json.RawMessage) (any, error) {
		if string(payload) == `"read"` {
			return 30, nil
		}
		return nil, participant.Conflict("somebody was faster")
	}, participant.PhaseExecute)
	tries := 0
	err := c.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		tries++
		left, err := tx.Now(ctx, "bank", "read", assent.Update("a"))
		if err != nil || string(left) != "30" {
			return fmt.Errorf("%s left, %w", left, err)
		}
		if tries == 1 {
			_, err = tx.Now(ctx, "bank", "write")
			return err
		}
		return tx.Defer(ctx, "bank", "take")
	})
	if err != nil || tries != 2 {
		t.Fatalf("%v after %d attempts", err, tries)
	}
	done := bank.Committed(1)[0]
	if fmt.Sprintf("%s", done.Payloads) != `["read" "take"]` || !slices.Equal(done.Calls, []participant.Phase{"execute", "prepare", "commit"}) {
		t.Errorf("payloads = %s, calls = %v; want read and take, in execute, prepare and commit", done.Payloads, done.Calls)
	}
	bank.RolledBack(1)
}

// A service that goes down after voting yes commits its branch when it recovers.
func TestServiceDownAfterYesVoteCommitsOnRecovery(t *testing.T) {
	c := assenttest.Start(t)
	bank := c.Service("bank")
	bank.Answer(assenttest.Broken, participant.PhaseCommit, participant.PhaseStatus)
	if got, err := submit(t, c, 0, 1, "bank"); err != nil || !got.Committed() {
		t.Fatalf("got %+v, %v; want a commit", got, err)
	}
	if b := bank.Branches(); b[0].Outcome != participant.OutcomePrepared {
		t.Errorf("branches = %+v, want a prepared one", b)
	}
	bank.Answer(assenttest.Yes(nil), participant.PhaseCommit, participant.PhaseStatus)
	bank.Committed(1)
}

// A service that contradicts the decision causes a hazard.
func TestContradictingTheDecisionCausesAHazard(t *testing.T) {
	c := assenttest.Start(t)
	c.Service("bank").Answer(assenttest.No("lost it"), participant.PhaseCommit)
	got, err := submit(t, c, 0, 1, "bank")
	for ; err == nil && !got.Hazard && t.Context().Err() == nil; got, err = c.Client.Get(t.Context(), got.ID) {
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		t.Error(err)
	}
}

package driver_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// startDrain returns once a service that is in use is draining.
func (s *system) startDrain(t *testing.T, service string) {
	t.Helper()
	testkit.Await(s.t, "the service is draining", func() bool {
		got, err := s.driver.DeleteService(short(t, 50), service)
		return err == nil && got.State == wire.ServiceDraining
	})
}

// A new submission would be rejected in each of these cases.
func TestRetryGetsItsMarkWhateverHasChanged(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *system, *wire.Submission){
		"a participant is draining": func(t *testing.T, s *system, _ *wire.Submission) { s.startDrain(t, "a") },
		"the decider is draining":   func(t *testing.T, s *system, _ *wire.Submission) { s.startDrain(t, "shop") },
		"a limit is lower": func(_ *testing.T, _ *system, order *wire.Submission) {
			order.Refusal = reason.New(reason.TooManyOperations, "", "over a limit that was lowered")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := startWithServices(t)
			s.registerDecider(t, "shop", shopIdentity, localcommit.Committed)
			order := localOrder()
			first := s.wantMark(t, order)
			change(t, s, &order)
			if retry := s.wantMark(t, order); retry.Mark != first.Mark || !retry.Replayed {
				t.Errorf("got %+v, want a replay with the mark %s", retry, first.Mark)
			}
		})
	}
}

func TestRetryWaitsWhileItsServiceIsDraining(t *testing.T) {
	s, _ := startWithServices(t)
	holder := s.begin(wire.BeginRequest{Timeout: time.Hour, IdleTimeout: time.Hour})
	if _, err := s.driver.Enlist(t.Context(), holder.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: op("a", "k")}}}); err != nil {
		t.Fatal(err)
	}
	order := keyed("", "")
	order.Wait = wire.WaitNone
	order.ID = s.submit(order).ID
	s.startDrain(t, "a")

	order.Wait = wire.WaitDecided
	ctx := short(t, 200)
	if got, err := s.driver.Submit(ctx, order); err == nil && got.Decided.IsZero() && ctx.Err() == nil {
		t.Errorf("the retry returned the state %s before its timeout", got.State)
	}
}

// The called service has another identity, so only its aborting step can keep the owner from committing without its work.
func TestFailedJoinAbortsWhateverTheRegistrySays(t *testing.T) {
	for service, why := range map[string]reason.Code{"a": reason.ServiceDraining, "removed": reason.UnknownService, "b": reason.CannotOwn} {
		t.Run(string(why), func(t *testing.T) {
			s, _ := startWithServices(t)
			owner := wire.WithCaller(t.Context(), wire.Caller{Name: "shop"})
			join := func(id, key string) (wire.Transaction, error) {
				step := wire.Step{Key: key, Operations: []wire.StepOperation{{Own: true, Operation: wire.Operation{Service: service}}}}
				return s.driver.Enlist(wire.WithCaller(t.Context(), wire.Caller{Name: "stock"}), id, step)
			}
			tx, err := s.driver.Begin(owner, wire.BeginRequest{Timeout: time.Hour, IdleTimeout: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.driver.Enlist(owner, tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: op("a", "other")}}}); err != nil {
				t.Fatal(err)
			}
			s.registerDecider(t, "shop", shopIdentity, localcommit.RolledBack)
			oneShot := s.wantMark(t, localOrder())
			s.startDrain(t, "a")

			_, err = join(oneShot.ID, "own/stock/abort") // no service can join a one-shot transaction, or abort it
			wantCode(t, err, why)
			_, err = join(tx.ID, "own/stock")
			wantCode(t, err, why)
			if got, err := join(tx.ID, "own/stock/abort"); err != nil || got.Abort == nil || len(got.Branches) > 0 {
				t.Errorf("the aborting step got %+v, %v; want an abort without the owner's branches", got, err)
			}
			cause := fmt.Sprintf("failed to join the transaction: %s for %q", why, service)
			if got, err := s.driver.Rollback(owner, tx.ID); err != nil || got.Abort == nil || !strings.HasSuffix(got.Abort.Message, cause) {
				t.Errorf("the owner got %+v, %v; want the cause %s", got.Abort, err, cause)
			}
			if got, err := s.driver.Commit(owner, tx.ID, wire.WaitCompleted); err != nil || got.State != wire.TxnAborted {
				t.Errorf("the owner's commit got %s, %v", got.State, err)
			}
		})
	}
}

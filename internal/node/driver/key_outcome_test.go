package driver_test

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func wantKeyOutcome(ctx context.Context, t *testing.T, d *driver.Driver, state wire.KeyState, id string) wire.KeyOutcome {
	t.Helper()
	got, err := d.KeyOutcome(ctx, orderKey)
	gotID := ""
	if got.Transaction != nil {
		gotID = got.Transaction.ID
	}
	if err != nil || got.State != state || gotID != id || got.KnownSince.IsZero() {
		t.Errorf("got %q by %q since %v, %v; want %q by %q", got.State, gotID, got.KnownSince, err, state, id)
	}
	return got
}

func TestKeyOutcomeFollowsTheCallersAttempts(t *testing.T) {
	s := startArchiving(t, 2, true)
	shop := wire.WithCaller(t.Context(), wire.Caller{Name: "shop"})
	mall := wire.WithCaller(t.Context(), wire.Caller{Name: "mall"})
	wantKeyOutcome(shop, t, s.driver, wire.KeyNoRecord, "")
	for range 2 {
		id := s.oldIDFor(orderKey)
		_, began := s.driver.Begin(shop, wire.BeginRequest{ID: id, IdempotencyKey: orderKey})
		_, aborted := s.driver.Rollback(shop, id)
		if err := errors.Join(began, aborted); err != nil {
			t.Fatal(err)
		}
		wantKeyOutcome(shop, t, s.driver, wire.KeyAborted, id)
		s.awaitArchived(id)
		wantKeyOutcome(shop, t, s.driver, wire.KeyAborted, id)
	}
	paid, err := s.driver.Submit(shop, keyed(s.oldIDFor(orderKey), orderKey))
	if err != nil {
		t.Fatal(err)
	}
	for archived := false; !archived && !t.Failed(); { // the outcome must also be right while the transaction moves to the archive
		got := wantKeyOutcome(shop, t, s.driver, wire.KeyCommitted, paid.ID)
		archived = got.Transaction != nil && got.Transaction.Archived
	}
	wantKeyOutcome(mall, t, s.driver, wire.KeyNoRecord, "")
}

func TestKeyOutcomeWaitsForAnOpenTransaction(t *testing.T) {
	s, _ := startWithServices(t)
	holder, err := s.driver.Begin(t.Context(), wire.BeginRequest{IdempotencyKey: orderKey, Timeout: time.Hour, IdleTimeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	testkit.Await(s.t, "a wait for the outcome times out", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		got, err := s.driver.KeyOutcome(ctx, orderKey)
		if err == nil {
			t.Fatalf("an open transaction is reported as %q", got.State)
		}
		return errors.Is(err, &reason.Error{Code: reason.IdempotencyKeyInUse})
	})
	var waiter sync.WaitGroup
	defer waiter.Wait()
	waiter.Go(func() { wantKeyOutcome(t.Context(), t, s.driver, wire.KeyCommitted, holder.ID) })
	if _, err := s.driver.Commit(t.Context(), holder.ID, wire.WaitCompleted); err != nil {
		t.Error(err)
	}
}

func TestKeyOutcomeOfAnAbortWithAHazardOutlastsItsResolution(t *testing.T) {
	s := startArchiving(t, 1, true)
	s.a.script(func(phase string) (int, string) {
		if phase == "prepare" {
			return http.StatusOK, `{"vote":"no","reason":"no"}`
		}
		return http.StatusConflict, `{"outcome":"committed"}`
	})
	first := s.submit(keyed(s.oldIDFor(orderKey), orderKey))
	wantKeyOutcome(t.Context(), t, s.driver, wire.KeyHazard, first.ID)
	if _, err := s.driver.Resolve(t.Context(), first.ID, wire.Resolution{Note: "completed by hand"}); err != nil {
		t.Fatal(err)
	}
	s.awaitArchived(first.ID)
	wantKeyOutcome(t.Context(), t, s.driver, wire.KeyHazard, first.ID)
}

func TestKeyOutcomeAdmitsThatTheKeyMayBeForgotten(t *testing.T) {
	s := startArchiving(t, 1, false)
	s.submit(keyed(s.oldIDFor(orderKey), orderKey))
	testkit.Await(s.t, "the key is forgotten", func() bool {
		got, err := s.driver.KeyOutcome(t.Context(), orderKey)
		if got.State == wire.KeyNoRecord && got.KnownSince.Before(s.last.Truncate(time.Millisecond)) {
			t.Fatalf("keys are said to be known since %v, but one of %v is forgotten", got.KnownSince, s.last)
		}
		return err == nil && got.State == wire.KeyNoRecord
	})
}

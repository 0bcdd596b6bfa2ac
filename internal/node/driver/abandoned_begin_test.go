package driver_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A client that gets no response to a begin rolls back the id that it generated. The two requests may arrive in
// either order.

func newAttempt() wire.BeginRequest {
	return wire.BeginRequest{ID: driver.NewID().ForKey(orderKey).String(), IdempotencyKey: orderKey, Timeout: time.Hour, IdleTimeout: time.Hour}
}

func (s *system) wantBegin(t *testing.T, b wire.BeginRequest, state wire.TxnState) {
	t.Helper()
	if got, err := s.driver.Begin(t.Context(), b); err != nil || got.ID != b.ID || got.State != state {
		t.Errorf("the begin of %s: got %s %s, %v; want it to be %s", b.ID, got.ID, got.State, err, state)
	}
}

func (s *system) wantRollback(t *testing.T, id string) {
	t.Helper()
	if got, err := s.driver.Rollback(t.Context(), id); err != nil || got.ID != id || got.Abort == nil {
		t.Errorf("the rollback of %s: got %s %s, %v", id, got.ID, got.State, err)
	}
}

func TestRollbackThatOvertakesItsBeginLeavesKeyFree(t *testing.T) {
	s, _ := startWithServices(t)
	late := newAttempt()
	s.wantRollback(t, late.ID)
	s.wantBegin(t, late, "aborted")
	s.wantBegin(t, newAttempt(), "active")
}

func TestRollbackThatRacesWithItsBeginLeavesKeyFree(t *testing.T) {
	s, _ := startWithServices(t)
	for range 20 {
		abandoned := newAttempt()
		var both sync.WaitGroup
		both.Go(func() { s.wantRollback(t, abandoned.ID) })
		both.Go(func() {
			if _, err := s.driver.Begin(t.Context(), abandoned); err != nil {
				t.Error(err)
			}
		})
		both.Wait()
		s.wantBegin(t, abandoned, "aborted")
	}
	s.wantBegin(t, newAttempt(), "active")
}

func TestRollbackOfBeginThatWaitsForKeySparesHolder(t *testing.T) {
	s, _ := startWithServices(t)
	holder, abandoned := newAttempt(), newAttempt()
	s.wantBegin(t, holder, "active")
	var waiter sync.WaitGroup
	waiter.Go(func() { s.wantBegin(t, abandoned, "aborted") })
	testkit.Await(s.t, "the begin waits", func() bool {
		return strings.Contains(s.driver.DescribeHome(t.Context(), holder.ID), " 1 requests wait")
	})
	s.wantRollback(t, abandoned.ID)
	s.wantBegin(t, holder, "active")

	s.wantRollback(t, holder.ID)
	waiter.Wait()
	s.wantBegin(t, newAttempt(), "active")
}

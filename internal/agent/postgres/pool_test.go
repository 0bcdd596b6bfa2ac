//go:build integration

package postgres

import (
	"context"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// Prepares on the fast path that wait for a prepared branch must leave a connection for its commit.
func commitOvertakesPrepares(t *testing.T, b *fixture) {
	const conns, prepares = 4, 8
	dsn := b.database(t)
	db := open(t, dsn)
	a := start(t, dsn, func(s *Settings) {
		s.MaxConnections, s.Isolation, s.LockTimeout, s.StatementTimeout = conns, "read committed", 10*deadline, 10*deadline
	})
	holder := newID()
	vote(t, a, prepareCall(holder, op(take5)), "yes", "")
	results := make(chan error, prepares)
	for range prepares {
		go func() {
			id := newID()
			_, err := a.Prepare(t.Context(), prepareCall(id, op(take5)))
			if err == nil {
				_, err = a.Finish(t.Context(), finishCall(id, participant.PhaseCommit))
			}
			results <- err
		}()
	}
	const waiters = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`
	testkit.Await(t, "the prepares wait for the row", func() bool { return queryValue[int](t, db, waiters) >= conns-1 })
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if o, err := a.Finish(ctx, finishCall(holder, participant.PhaseCommit)); err != nil {
		t.Fatalf("the commit: %s, %v", o, err)
	}
	for range prepares {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	if got, want := queryValue[int](t, db, `SELECT balance FROM account WHERE id = 1`), 100-5*(prepares+1); got != want {
		t.Errorf("the balance is %d, want %d", got, want)
	}
}

//go:build integration

package postgres

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// On both paths, a prepare keeps running after the coordinator's attempt times out. The retry
// gets its vote instead of starting again.
func outlivesItsCall(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a := start(t, dsn, func(s *Settings) { s.LockTimeout, s.StatementTimeout = deadline, deadline })
	db := open(t, dsn)
	bound := newID()
	vote(t, a, prepareCall(bound, op(take5)), "yes", "") // enables the fast path
	finish(t, a, bound, participant.PhaseCommit, participant.OutcomeCommitted)
	for i, statement := range []string{
		`{"sql":"UPDATE account SET balance = balance - 5 WHERE id = 1"}`,
		`{"sql":"UPDATE account SET balance = balance - 5 WHERE id = 1 RETURNING id"}`, // on the SDK's path
	} {
		held, err := db.Begin()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := held.Exec(`UPDATE account SET note = 'held' WHERE id = 1`); err != nil {
			t.Fatal(err)
		}
		id := newID()
		c := prepareCall(id, op(statement))
		ctx, giveUp := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			_, err := a.Prepare(ctx, c)
			ended <- err
		}()
		session := waiting(t, db)
		giveUp()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Fatalf("the canceled call returned %v, want context.Canceled", err)
		}
		again := make(chan error, 1)
		go func() {
			v, err := a.Prepare(t.Context(), c)
			if err == nil && v.Vote != "yes" {
				err = errors.New(v.Vote + ": " + v.Reason)
			}
			again <- err
		}()
		if now := waiting(t, db); now != session {
			t.Errorf("%d: the retry restarted the work", i)
		}
		if err := held.Rollback(); err != nil {
			t.Fatal(err)
		}
		if err := <-again; err != nil {
			t.Error(err)
		}
		finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
		if got, want := queryValue[int](t, db, `SELECT balance FROM account WHERE id = 1`), 90-5*i; got != want {
			t.Errorf("the balance is %d, want %d", got, want)
		}
	}
}

// waiting returns the only session that waits for a lock.
func waiting(t *testing.T, db *sql.DB) (pid int) {
	t.Helper()
	testkit.Await(t, "a session waits for a lock", func() bool {
		err := db.QueryRowContext(t.Context(), `SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`).Scan(&pid)
		if !errors.Is(err, sql.ErrNoRows) {
			testkit.NoError(t, err)
		}
		return err == nil
	})
	return pid
}

//go:build integration

package participant_test

import (
	"database/sql"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// A trigger pauses a rollback between the rollback's update, which finds no row, and its read. Meanwhile another
// process prepares the branch.
func rollbackOvertaken(t *testing.T, s *postgres) {
	db := openPostgres(t, s.database(t))
	configure := func(c *participant.Config) {
		c.Dialect, c.Handler = participant.PostgreSQL(), handler{}
		c.Isolation, c.LockTimeout = sql.LevelReadCommitted, deadline
	}
	first, second := start(t, db, configure), start(t, db, configure)
	testkit.Value(db.Exec(`CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(54321); RETURN NULL; END';
		CREATE TRIGGER hold AFTER UPDATE ON assent_outcome EXECUTE FUNCTION hold()`))(t)
	gate := testkit.Value(db.Begin())(t)
	testkit.Value(gate.Exec(`SELECT pg_advisory_xact_lock(54321)`))(t)

	transaction := id(1)
	var rollback sync.WaitGroup
	defer rollback.Wait()
	defer func() { _ = gate.Rollback() }()
	rollback.Go(func() {
		if got, err := first.Finish(t.Context(), finishCall(transaction, participant.PhaseRollback)); err != nil || got != participant.OutcomeRolledBack {
			t.Errorf("outcome = %q, %v; want rolled_back", got, err)
		}
	})
	const waiting = `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 54321 AND NOT granted`
	testkit.Await(t, "the rollback reaches the trigger", func() bool { return one(t, db, waiting) != 0 })
	vote(t, second, prepareCall(transaction, `1`), "yes")
}

func lockedRowOfAnEndedBranch(t *testing.T, s *postgres) {
	dsn := s.database(t)
	db := openPostgres(t, dsn+"&lock_timeout=50")
	p := start(t, db, func(c *participant.Config) {
		c.Dialect, c.Handler, c.Preparer = participant.PostgreSQLPrepared(), nil, scripted(nil)
	})
	c := of(prepareCall(id(1), `"a"`))
	c.Phase = participant.PhaseExecute
	finish(t, p, c.Transaction, participant.PhaseRollback, participant.OutcomeRolledBack)
	lock := testkit.Value(openPostgres(t, dsn).Begin())(t)
	defer func() { _ = lock.Rollback() }()
	testkit.Value(lock.Exec(`SELECT FROM assent_outcome FOR UPDATE`))(t)
	if _, err := p.Execute(t.Context(), c); err == nil || !strings.Contains(err.Error(), "a lock was not granted in time") {
		t.Errorf("error = %v, want a lock timeout", err)
	}
}

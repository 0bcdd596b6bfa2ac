//go:build integration

package participant_test

import (
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/participant"
)

// A trigger holds a rollback between its update, which finds no row, and its read. Meanwhile another process
// prepares the branch.
func rollbackOvertaken(t *testing.T, s *postgres) {
	db := openPostgres(t, s.database(t))
	configure := func(c *participant.Config) {
		c.Dialect, c.Handler = participant.PostgreSQL(), handler{}
		c.Isolation, c.LockTimeout = sql.LevelReadCommitted, deadline
	}
	first, second := start(t, db, configure), start(t, db, configure)
	must(db.Exec(`CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(54321); RETURN NULL; END';
		CREATE TRIGGER hold AFTER UPDATE ON assent_outcome EXECUTE FUNCTION hold()`))(t)
	gate := must(db.Begin())(t)
	must(gate.Exec(`SELECT pg_advisory_xact_lock(54321)`))(t)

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
	for end := time.Now().Add(deadline); one(t, db, waiting) == 0; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the rollback has not reached the trigger")
		}
	}
	vote(t, second, prepareCall(transaction, `1`), "yes")
}

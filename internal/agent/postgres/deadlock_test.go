//go:build integration

package postgres

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/participant"
)

// With default settings the server detects a deadlock before the lock timeout:
// one branch is retried, and both vote yes.
func TestDeadlockIsRetried(t *testing.T) {
	b := &fixture{Cluster: pgtest.Start(t)}
	dsn := b.database(t)
	db := open(t, dsn)
	a := start(t, dsn, func(s *Settings) { s.LockTimeout, s.StatementTimeout, s.Isolation = 0, deadline, "read committed" })
	// Each branch locks its first row and then waits until the other has done so.
	mustExec(t, db, `CREATE SEQUENCE met;
		CREATE FUNCTION meet() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
			PERFORM nextval('met');
			WHILE (SELECT last_value FROM met) < 2 LOOP PERFORM pg_sleep(0.001); END LOOP;
		END $$`)
	voted := make(chan error, 2)
	for i := range 2 {
		go func() {
			id := newID()
			v, err := a.Prepare(t.Context(), prepareCall(id, op(
				fmt.Sprintf(`{"sql":"UPDATE account SET balance = balance + 1 WHERE id = %d"}`, 1+i), `{"sql":"SELECT meet()"}`,
				fmt.Sprintf(`{"sql":"UPDATE account SET balance = balance + 1 WHERE id = %d"}`, 2-i))))
			if err == nil && v.Vote != "yes" {
				err = fmt.Errorf("%+v", v)
			}
			if err == nil {
				_, err = a.Finish(t.Context(), finishCall(id, participant.PhaseCommit))
			}
			voted <- err
		}()
	}
	for range 2 {
		if err := <-voted; err != nil {
			t.Error(err)
		}
	}
	if got := queryValue[string](t, db, `SELECT string_agg(balance::text, ' ' ORDER BY id) FROM account WHERE id < 3`); got != "102 102" {
		t.Errorf("balances %s", got)
	}
}

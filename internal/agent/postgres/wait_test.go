package postgres

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/pgtest"
	"github.com/assent-tx/assent/participant"
)

// A branch that waits in vain for a row waits once, whichever road it is on: twice would be over
// the time that a coordinator gives a prepare, and it would never hear the vote.
func TestWaitsInVainOnce(t *testing.T) {
	b := &bed{Cluster: pgtest.Start(t)}
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	bound := newID()
	vote(t, a, prepareCall(bound, op(take5)), "yes", "") // from now on by the fast road
	finish(t, a, bound, participant.PhaseCommit, participant.OutcomeCommitted)
	held, err := db.Begin()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := held.Exec(`UPDATE account SET balance = 50 WHERE id = 1`); err != nil {
		t.Fatal(err)
	}
	id := newID()
	vote(t, a, prepareCall(id, op(take5)), "no", "55P03, retryable")
	if err := held.Rollback(); err != nil {
		t.Fatal(err)
	}
	vote(t, a, prepareCall(id, op(take5)), "no", "55P03, retryable") // it is on record
	if n := strings.Count(b.Log(), "ERROR:  canceling statement due to lock timeout"); n != 1 {
		t.Errorf("it waited %d times", n)
	}
	vote(t, a, prepareCall(newID(), op(`{"sql":"UPDATE account SET note = pg_sleep(9)::text WHERE id = 1"}`)), "no", "57014, retryable")
	if n := strings.Count(b.Log(), "ERROR:  canceling statement due to statement timeout"); n != 1 {
		t.Errorf("it ran %d times into the statement's limit", n)
	}
}

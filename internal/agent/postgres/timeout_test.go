//go:build integration

package postgres

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/participant"
)

// On both paths, a branch waits for a lock timeout only once. A second wait would exceed
// the prepare timeout, so the coordinator would never receive the vote.
func TestLockTimeoutIsWaitedOnce(t *testing.T) {
	b := &fixture{Cluster: pgtest.Start(t)}
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	bound := newID()
	vote(t, a, prepareCall(bound, op(take5)), "yes", "") // enables the fast path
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
	vote(t, a, prepareCall(id, op(take5)), "no", "55P03, retryable") // the vote is stored
	if n := strings.Count(b.Log(), "ERROR:  canceling statement due to lock timeout"); n != 1 {
		t.Errorf("lock timeouts = %d, want 1", n)
	}
	vote(t, a, prepareCall(newID(), op(`{"sql":"UPDATE account SET note = pg_sleep(9)::text WHERE id = 1"}`)), "no", "57014, retryable")
	if n := strings.Count(b.Log(), "ERROR:  canceling statement due to statement timeout"); n != 1 {
		t.Errorf("statement timeouts = %d, want 1", n)
	}
}

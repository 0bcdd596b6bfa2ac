//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/participant"
)

func testPostgresInstances(t *testing.T, s *postgres) {
	eachWay(t, func(t *testing.T, way string) {
		dsn := s.database(t)
		testInstances(t, func() *sql.DB { return openPostgres(t, dsn) }, several(way))
	})
}

func testMySQLInstances(t *testing.T, s *mysqltest.Server) {
	eachMySQLDialect(t, func(t *testing.T, xa bool) {
		name := mysqlLedgerDatabase(t, s)
		testInstances(t, func() *sql.DB { return s.Open(t, name) }, withMySQL(xa))
	})
}

// testInstances sends a branch's calls to an instance that does not hold the branch.
func testInstances(t *testing.T, open func() *sql.DB, config func(*participant.Config)) {
	instance := func() *participant.Participant {
		return start(t, open(), func(c *participant.Config) {
			config(c)
			c.LockTimeout, c.OpenIdle = time.Hour, time.Hour // a call that waits for the holder fails the test
		})
	}
	holder, other := instance(), instance()
	ctx, cancel := context.WithTimeout(t.Context(), 3*deadline)
	defer cancel()
	kept, lost, rolledBack := newID(), newID(), newID()
	a, b := debit("a"), debit("b")

	// While the instance that holds the branch is alive, the other instance returns ErrOverloaded at once,
	// and changes nothing.
	execute(t, holder, of(executeCall(kept, 0, a)), `{"free":99}`)
	if x, err := other.Execute(ctx, of(executeCall(kept, 1, a, a))); !errors.Is(err, participant.ErrOverloaded) || ctx.Err() != nil {
		t.Fatalf("execute: %+v, %v", x, err)
	}
	for _, onePhase := range []bool{false, true} {
		c := of(prepareRest(kept, 1, a))
		c.OnePhase = onePhase
		if v, err := other.Prepare(ctx, c); !errors.Is(err, participant.ErrOverloaded) || ctx.Err() != nil {
			t.Fatalf("prepare: %+v, %v", v, err)
		}
	}
	status(t, other, kept, participant.OutcomeUnknown)
	if list, err := other.InDoubt(ctx, "", 0, 10); err != nil || len(list) != 0 {
		t.Errorf("an open branch is in doubt: %+v, %v", list, err)
	}
	execute(t, holder, of(executeCall(kept, 1, a, a)), `{"free":98}`)
	vote(t, holder, prepareRest(kept, 2, a, a), "yes")

	// Any instance repeats the vote and lists the branch.
	vote(t, other, prepareRest(kept, 2, a, a), "yes")
	if list, err := other.InDoubt(ctx, "", 0, 10); err != nil || len(list) != 1 {
		t.Errorf("in doubt: %+v, %v", list, err)
	}

	// Once the holder is gone, its open branches are lost, and its prepared ones can be ended.
	vote(t, holder, prepareCall(rolledBack, debit("c")), "yes")
	execute(t, holder, of(executeCall(lost, 0, b)), `{"free":99}`)
	holder.Close()
	if x := retryCall(t, other.Execute, executeCall(lost, 1, b, b)); x.Reason != participant.ReasonExecutionLost {
		t.Errorf("execute: %+v", x)
	}
	vote(t, other, prepareRest(lost, 1, b), "no")
	finish(t, other, kept, participant.PhaseCommit, participant.OutcomeCommitted)
	finish(t, other, rolledBack, participant.PhaseRollback, participant.OutcomeRolledBack)
	expectCount(t, open(), 2, `SELECT count(*) FROM entry`)
}

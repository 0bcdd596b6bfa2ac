//go:build integration

package participant_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/participant"
)

// Behind PgBouncer in transaction mode, a service only needs a driver that avoids named
// prepared statements.
func TestWorksBehindPgBouncerInTransactionMode(t *testing.T) {
	s := &postgres{Cluster: pgtest.Start(t)}
	b := s.Bouncer(t, "pool_mode = transaction", "default_pool_size = 2")
	for way := range ways {
		t.Run(way, func(t *testing.T) {
			dsn := strings.Replace(s.database(t), fmt.Sprint(":", s.Port, "/"), fmt.Sprint(":", b.Port, "/"), 1)
			db := openPostgres(t, dsn+"&default_query_exec_mode=exec")
			p := start(t, db, several(way))
			for i := range 6 {
				c := prepareCall(id(int64(i)), debit("a"))
				c.OnePhase = i%3 == 0
				vote(t, p, c, "yes")
				if phase, want := participant.PhaseCommit, participant.OutcomeCommitted; !c.OnePhase {
					if i%3 == 2 {
						phase, want = participant.PhaseRollback, participant.OutcomeRolledBack
					}
					finish(t, p, c.Transaction, phase, want)
				}
			}
			if n := one(t, db, `SELECT count(*) FROM entry`); n != 4 {
				t.Errorf("%d entries, want 4", n)
			}
			checkWorkCannotCommit(t, db, way)
		})
	}
}

//go:build integration

package postgres

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// An agent whose role may not create the schema assent_v1 still starts, because only own branches need that schema.
func schemaIsOptional(t *testing.T, b *fixture) {
	const installed = `SELECT to_regproc('assent_v1.begin_own') IS NOT NULL`
	dsn := b.database(t)
	db := open(t, dsn)
	mustExec(t, db, `CREATE ROLE limited LOGIN; GRANT ALL ON SCHEMA public TO limited; GRANT ALL ON account TO limited`)
	limited := strings.Replace(dsn, "postgres@", "limited@", 1)
	c := prepareCall(newID(), op(take5))
	c.OnePhase = true
	vote(t, start(t, limited, nil), c, "yes", "")
	if queryValue[bool](t, db, installed) {
		t.Fatal("the role could create a schema")
	}
	mustExec(t, db, `CREATE SCHEMA assent_v1 AUTHORIZATION limited`)
	start(t, limited, nil)
	if !queryValue[bool](t, db, installed) {
		t.Fatal("the functions are not installed in the role's empty schema")
	}
}

// Functions that the role cannot update stop the agent only where applications run own branches.
func outdatedFunctions(t *testing.T, b *fixture) {
	const previousRevision = "9383e7b8" // 0.14.0
	dsn := b.database(t)
	db := open(t, dsn)
	mustExec(t, db, string(testkit.Must(exec.CommandContext(t.Context(), "git", "show", previousRevision+":sdk/sql/postgres.sql").Output())))
	mustExec(t, db, `CREATE ROLE non_owner LOGIN; GRANT ALL ON SCHEMA public TO non_owner; GRANT ALL ON account TO non_owner`)
	limited := strings.Replace(dsn, "postgres@", "non_owner@", 1)
	a, c := start(t, limited, nil), prepareCall(newID(), op(take5))
	c.OnePhase = true
	vote(t, a, c, "yes", "")
	finish(t, a, newID(), participant.PhaseRollback, participant.OutcomeRolledBack)
	testkit.NoError(t, tryOpen(t.Context(), limited))

	own := prepareCall(newID())
	ticket := fmt.Sprintf(`{"service":%q,"cluster":%q,"transaction":%q,"branch":%d,"shard":0,"shards":1}`,
		own.Service, own.Cluster, own.Transaction, own.Branch)
	tx := testkit.Must(open(t, limited).BeginTx(t.Context(), nil))
	testkit.Must(tx.Exec(`SELECT assent_v1.enter_own($1)`, ticket))
	var prepare string
	testkit.NoError(t, tx.QueryRow(`SELECT assent_v1.seal()::json ->> 'prepare'`).Scan(&prepare))
	testkit.Must(tx.Exec(prepare + "; BEGIN"))
	testkit.NoError(t, tx.Rollback())
	finish(t, a, own.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
	if err := tryOpen(t.Context(), limited); err == nil || !strings.Contains(err.Error(), "outdated") || !strings.Contains(err.Error(), schemaAdvice) {
		t.Fatalf("got %v, want the cause and the remedy", err)
	}
	mustExec(t, db, sdksql.PostgreSQL)
	testkit.NoError(t, tryOpen(t.Context(), limited))
}

// A vote uses a prepared statement, except behind a pooler. Votes still work after a session has lost that statement.
func ownVotes(t *testing.T, b *fixture) {
	const statements = `SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE '%pg_get_userbyid(ownerid)%'`
	pooler := b.Bouncer(t, "pool_mode = transaction", "default_pool_size = 1")
	for port, wantPrepared := range map[int]bool{b.Port: true, pooler.Port: false} {
		direct := b.database(t)
		dsn := strings.Replace(direct, fmt.Sprint(":", b.Port, "/"), fmt.Sprint(":", port, "/"), 1)
		a, db := start(t, dsn, func(s *Settings) { s.MaxConnections = 2 }), open(t, direct)
		voteOnBoth := func() {
			ready, missing := prepareCall(newID()), prepareCall(newID())
			mustExec(t, db, fmt.Sprintf(`BEGIN; PREPARE TRANSACTION 'assent:%s:%s:%d:%016d'`, ready.Cluster, ready.Transaction, ready.Branch, 0))
			for want, c := range map[string]*participant.Call{"yes": ready, "no": missing} {
				if v, err := a.Vote(t.Context(), c); err != nil || v.Vote != want {
					t.Errorf("vote = %+v, %v; want %s", v, err, want)
				}
			}
			finish(t, a, ready.Transaction, participant.PhaseRollback, participant.OutcomeRolledBack)
		}
		voteOnBoth()
		total := 0
		forEachSession(t, a, func(session *pgxpool.Conn) {
			var n int
			if err := session.QueryRow(t.Context(), statements).Scan(&n); err != nil || n > 1 {
				t.Fatalf("a session has %d prepared statements for votes, error %v; want at most 1", n, err)
			}
			total += n
			testkit.Must(session.Exec(t.Context(), `DEALLOCATE ALL`))
		})
		if (total > 0) != wantPrepared {
			t.Errorf("the sessions have %d prepared statements for votes; want some: %t", total, wantPrepared)
		}
		voteOnBoth()
	}
}

// forEachSession calls f once for each session of the agent's pool. The pool allows at least two sessions, and a call
// may run in any of them.
func forEachSession(t *testing.T, a *database, f func(*pgxpool.Conn)) {
	t.Helper()
	for range a.pool.Stat().MaxConns() {
		session := testkit.Must(a.pool.Acquire(t.Context()))
		defer session.Release() // only after the loop, so that each iteration gets a different session
		f(session)
	}
}

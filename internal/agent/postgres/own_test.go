//go:build integration

package postgres

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// An agent whose role may not create the schema assent_v1 still starts, because only own branches need that schema.
func schemaIsOptional(t *testing.T, b *fixture) {
	const installed = `SELECT to_regproc('assent_v1.enter_own') IS NOT NULL`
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

	var log strings.Builder
	d := &database{db: db, log: slog.New(slog.NewTextHandler(&log, nil))}
	d.warnOfOutdatedSchema(t.Context())
	before := log.String()
	mustExec(t, db, `DROP FUNCTION assent_v1.enter_own; ALTER FUNCTION assent_v1.enter_own_general RENAME TO enter_own`)
	if d.warnOfOutdatedSchema(t.Context()); !strings.Contains(log.String(), "own branches faster") {
		t.Errorf("logged %q for functions without the short path", log.String())
	}
	mustExec(t, db, `CREATE OR REPLACE FUNCTION assent_v1.begin_work(c assent_v1.call, preparer text)
		RETURNS void LANGUAGE sql AS ''`)
	if d.warnOfOutdatedSchema(t.Context()); !strings.Contains(log.String(), "can lose writes") {
		t.Errorf("logged %q for functions whose lock timeout can be caught", log.String())
	}
	mustExec(t, db, `DROP FUNCTION assent_v1.await_standbys_of`)
	d.warnOfOutdatedSchema(t.Context())
	if before != "" || !strings.Contains(log.String(), "outdated") {
		t.Errorf("logged %q for current functions, and then %q for outdated ones", before, log.String())
	}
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

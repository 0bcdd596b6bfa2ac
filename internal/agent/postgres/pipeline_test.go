//go:build integration

package postgres

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func twoSessions(s *Settings) { s.MaxConnections = 2 }

func (b *fixture) address() string { return fmt.Sprint("127.0.0.1:", b.Port) }

// through returns a DSN that reaches the same database at another address.
func (b *fixture) through(address, dsn string) string {
	return strings.Replace(dsn, b.address()+"/", address+"/", 1)
}

const balance1 = `SELECT balance FROM account WHERE id = 1`

func branchesTakeFewRoundTrips(t *testing.T, b *fixture) {
	var requests atomic.Int64
	counter := proxytest.New(t, b.address())
	counter.SetFilter(func(toServer bool, _ []byte) proxytest.Verdict {
		if toServer {
			requests.Add(1)
		}
		return proxytest.Forward
	})
	const (
		fixed     = 3 // the conclusion, the session's reset and the commit
		unchecked = `{"sql":"UPDATE account SET note = 'x' WHERE id = 2"}`
		castList  = `{"sql":"UPDATE account SET note = 'x' WHERE id = ANY ($1::int[])","args":[[2,3]]}`
		bareList  = `{"sql":"SELECT id FROM account WHERE id = ANY ($1)","args":[[2,3]]}`
	)
	for _, schema := range []string{`SELECT`, swallowing} {
		dsn := b.database(t)
		mustExec(t, open(t, dsn), schema+`; UPDATE account SET balance = 10000`)
		a := start(t, b.through(counter.Address, dsn), twoSessions)
		for name, c := range map[string]struct {
			now      int
			payloads []string
			batches  int64
		}{
			"an immediate write":              {1, []string{op(take5)}, 1},
			"several immediate statements":    {1, []string{op(read1, take5, bareList)}, 1},
			"two executes":                    {2, []string{op(read1), op(take5)}, 2},
			"last writes":                     {1, []string{op(read1), op(unchecked), op(castList)}, 1},
			"a last write with expect":        {1, []string{op(read1), op(take5)}, 2},
			"a one-shot branch with rows":     {0, []string{op(read1, bareList), op(take5)}, 1},
			"a setting ends its batch":        {0, []string{op(`{"sql":"SELECT set_config('app.tenant', '7', true)"}`, read1, take5)}, 2},
			"the fast path takes a cast list": {0, []string{op(take5, castList)}, 0},
		} {
			fewest := int64(math.MaxInt64)
			for range 8 { // some runs also connect, prepare a statement, or overlap with background work
				before := requests.Load()
				a.runBranch(t, c.now, "yes", c.payloads...)
				waitForIdlePool(t, a)
				fewest = min(fewest, requests.Load()-before)
			}
			want := fixed + c.batches
			if c.batches == 0 && schema != swallowing { // without functions, the fast path needs no reset
				want--
			}
			if fewest != want {
				t.Errorf("%s, after %.20q: %d round trips, want %d", name, schema, fewest, want)
			}
		}
	}
}

// A pooler lends the session to other clients, so nothing may be prepared in it.
func openBranchesKeepPlansUnlessPooled(t *testing.T, b *fixture) {
	pooler := b.Bouncer(t, "pool_mode = transaction", "default_pool_size = 1")
	for address, wantPlans := range map[string]bool{b.address(): true, fmt.Sprint("127.0.0.1:", pooler.Port): false} {
		dsn := b.database(t)
		a := start(t, b.through(address, dsn), twoSessions)
		const branches = 2 * 7 // the server reuses a plan after five executions in a session
		for range branches {
			a.runBranch(t, 1, "yes", op(take5))
		}
		var statements, reuses int
		forEachSession(t, a, func(session *pgxpool.Conn) {
			var n, generic int
			testkit.NoError(t, session.QueryRow(t.Context(), `SELECT count(*), coalesce(sum(generic_plans), 0)::int
				FROM pg_prepared_statements WHERE statement LIKE 'UPDATE %assent_outcome%'`).Scan(&n, &generic))
			statements, reuses = statements+n, reuses+generic
		})
		if (statements > 0) != wantPlans || (reuses > 0) != wantPlans {
			t.Errorf("%d statements reused their plan %d times; want plans: %t", statements, reuses, wantPlans)
		}
		if n := queryValue[int](t, open(t, dsn), balance1); n != 100-5*branches {
			t.Errorf("the balance is %d", n)
		}
	}
}

// No branch fails if a function removes the session's statements or plans, whether in that branch or in an earlier one.
func openBranchesSurviveLostStatements(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db := open(t, dsn)
	mustExec(t, db, `
		CREATE FUNCTION run(command text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE command; RETURN 0; END $$;
		CREATE FUNCTION run_marker() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM run(NEW.marker); RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER run AFTER INSERT ON effect INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_marker();
		UPDATE account SET balance = 1000`)
	a := start(t, dsn, twoSessions)
	debits := 0
	for _, command := range []string{
		`DEALLOCATE ALL`, `DISCARD PLANS`,
		`SELECT run('DEALLOCATE ' || name) FROM pg_prepared_statements WHERE statement LIKE 'UPDATE %assent_outcome%'`,
	} {
		for _, text := range []string{`SELECT run($1)`, `INSERT INTO effect (marker) VALUES ($1)`} {
			payload := op(fmt.Sprintf(`{"sql":%q,"args":[%q]}`, text, command))
			for _, now := range []int{2, 1, 0} {
				for range 2 {
					a.runBranch(t, 1, "yes", op(take5))
					a.runBranch(t, now, "yes", op(take5), payload)
					debits += 2
				}
			}
		}
	}
	if n := queryValue[int](t, db, balance1); n != 1000-5*debits {
		t.Errorf("the balance is %d after %d debits", n, debits)
	}
	// The same error from a user's trigger is the branch's own failure.
	id, payload := newID(), sqlOp(`INSERT INTO effect (marker) VALUES ('EXECUTE missing')`)
	a.executeEach(t, id, payload)
	vote(t, a, prepareRest(id, 1, payload), "no", unknownStatement)
}

// The branch is prepared although the agent has seen an error, so it must not vote no.
func openBranchesSurviveLostResponse(t *testing.T, b *fixture) {
	var cuts atomic.Int64
	proxy := proxytest.Intercept(t, b.address(), func(context.Context, io.Writer) proxytest.Filter {
		return func(toServer bool, chunk []byte) proxytest.Verdict {
			if !toServer && bytes.Contains(chunk, []byte("PREPARE TRANSACTION")) {
				cuts.Add(1)
				return proxytest.Cut
			}
			return proxytest.Forward
		}
	})
	dsn := b.database(t)
	a, db := start(t, b.through(proxy.Address, dsn), twoSessions), open(t, dsn)
	for phase, outcome := range map[participant.Phase]participant.Outcome{
		participant.PhaseCommit: participant.OutcomeCommitted, participant.PhaseRollback: participant.OutcomeRolledBack,
	} {
		id := newID()
		a.executeEach(t, id, op(take5))
		for range 2 {
			vote(t, a, prepareRest(id, 1, op(take5)), "yes", "")
		}
		finish(t, a, id, phase, outcome)
	}
	if n := queryValue[int](t, db, balance1); n != 100-5 || cuts.Load() != 2 || prepared(t, db) != 0 {
		t.Errorf("balance %d, %d responses lost, %d prepared; want 95, 2 and 0", n, cuts.Load(), prepared(t, db))
	}
}

// The agent's role may create nothing. The work ends under a role that cannot even see the agent's tables.
func openBranchesNeedFewPrivileges(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db := open(t, dsn)
	start(t, dsn, nil).Close() // creates the tables
	mustExec(t, db, `CREATE ROLE modest LOGIN; CREATE ROLE guest; GRANT guest TO modest;
		DO $$ BEGIN EXECUTE format('REVOKE CREATE, TEMPORARY ON DATABASE %I FROM PUBLIC', current_database()); END $$;
		REVOKE ALL ON SCHEMA public FROM PUBLIC; REVOKE SELECT ON pg_proc FROM PUBLIC;
		GRANT USAGE ON SCHEMA public TO modest; GRANT SELECT ON pg_proc TO modest;
		GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO modest`)
	a := start(t, strings.Replace(dsn, "postgres@", "modest@", 1), twoSessions)
	const branches = 4 // some use statements that their session has already prepared
	for range branches {
		a.runBranch(t, 2, "yes", op(take5), sqlOp(`SELECT set_config('role', 'guest', true)`))
	}
	if n := queryValue[int](t, db, balance1); n != 100-5*branches {
		t.Errorf("the balance is %d", n)
	}
}

func openBranchesRespectRowAndWatermark(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	forgotten, rolledBack, elsewhere := newID(), newID(), newID()
	mustExec(t, db, `INSERT INTO assent_watermark VALUES (1, 0, '`+rolledBack+`')`) // as another instance would
	a.mustRefuse(t, executeCall(forgotten, op(take5)), participant.ReasonBranchEnded, "forgotten")
	finish(t, a, rolledBack, participant.PhaseRollback, participant.OutcomeRolledBack)
	a.mustRefuse(t, executeCall(rolledBack, op(take5)), participant.ReasonBranchEnded, "rolled")
	vote(t, start(t, dsn, nil), prepareCall(elsewhere, op(take5)), "yes", "")
	a.mustRefuse(t, executeCall(elsewhere, op(take5)), participant.ReasonBranchEnded, "prepared")
	finish(t, a, elsewhere, participant.PhaseRollback, participant.OutcomeRolledBack)
}

// A plan that is made while the outcome table is empty stays in use after the table has grown.
func keptPlansUseTheIndex(t *testing.T, b *fixture) {
	const rows = 5000
	dsn := b.database(t)
	a, db := start(t, dsn, twoSessions), open(t, dsn)
	name := queryValue[string](t, db, `SELECT current_database()`)
	mustExec(t, db, `ALTER TABLE assent_outcome SET (autovacuum_enabled = off)`)
	mustExec(t, db, `VACUUM ANALYZE assent_outcome`)
	for range 2 * 7 { // the server reuses a plan after five executions in a session
		a.runBranch(t, 1, "yes", op(take5))
	}
	mustExec(t, db, pgtest.OldOutcomes(rows))
	for range 2 {
		a.runBranch(t, 1, "yes", op(take5))
	}
	a.Close()
	if read := b.Reads(t, name, "assent_outcome").Rows; read >= rows {
		t.Errorf("%d rows were read in a table of %d", read, rows)
	}
}

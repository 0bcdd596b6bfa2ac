//go:build integration

package postgres

import (
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// A branch that changes its role and search path is still prepared and finished.
func roles(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db := open(t, dsn)
	name := queryValue[string](t, db, `SELECT current_database()`)
	mustExec(t, db, `DO $$ BEGIN CREATE ROLE app LOGIN; CREATE ROLE tenant; GRANT tenant TO app; EXCEPTION WHEN duplicate_object THEN END $$;
		GRANT ALL ON DATABASE `+name+` TO app; GRANT ALL ON SCHEMA public TO app; GRANT ALL ON account TO app;
		CREATE SCHEMA theirs AUTHORIZATION tenant; SET ROLE tenant; CREATE TABLE theirs.account (id int, balance int); INSERT INTO theirs.account VALUES (1, 0);
		CREATE FUNCTION theirs.take() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('role', 'tenant', true); RETURN NEW; END $$;
		RESET ROLE; CREATE TRIGGER taken BEFORE UPDATE ON account FOR EACH ROW WHEN (new.id = 7) EXECUTE FUNCTION theirs.take();
		GRANT USAGE ON SCHEMA theirs TO app`)
	at, err := url.Parse(dsn)
	if err != nil {
		t.Fatal(err)
	}
	at.User = url.User("app")
	a := start(t, at.String(), nil)
	const tenant = `{"sql":"SELECT set_config('role', 'tenant', true), set_config('search_path', 'theirs', true) AS path"}`
	const add = `{"sql":"UPDATE account SET balance = balance + 1 WHERE id = 1 RETURNING balance","expect":{"rows":1}}`
	for i, end := range []struct {
		phase   participant.Phase
		outcome participant.Outcome
	}{{participant.PhaseCommit, participant.OutcomeCommitted}, {participant.PhaseRollback, participant.OutcomeRolledBack}} {
		id := newID()
		vote(t, a, prepareCall(id, op(tenant, add)), "yes", "")
		finish(t, a, id, end.phase, end.outcome)
		id = newID() // step by step
		a.mustExecute(t, executeCall(id, op(tenant)), `{"statements":[{"row_count":1,"rows":[{"set_config":"tenant","path":"theirs"}]}]}`)
		a.mustExecute(t, executeCall(id, op(tenant), op(add)), fmt.Sprintf(`{"statements":[{"row_count":1,"rows":[{"balance":%d}]}]}`, 2+i*2))
		vote(t, a, prepareRest(id, 2, op(tenant), op(add), op(add)), "yes", "")
		finish(t, a, id, end.phase, end.outcome)
		c := prepareCall(newID(), op(tenant, `{"sql":"SELECT balance FROM account"}`))
		vote(t, a, c, "read_only", "")
		mustExec(t, db, `GRANT ALL ON ALL TABLES IN SCHEMA public TO tenant`)
		id = newID() // a trigger changes the role, on the fast path
		vote(t, a, prepareCall(id, op(`{"sql":"UPDATE account SET balance = 5 WHERE id = 7"}`)), "yes", "")
		finish(t, a, id, end.phase, end.outcome)
		mustExec(t, db, `REVOKE ALL ON ALL TABLES IN SCHEMA public FROM tenant`)
	}
	if got := queryValue[int](t, db, `SELECT balance FROM theirs.account`); got != 3 || prepared(t, db) != 0 {
		t.Errorf("balance %d, want 3; %d prepared", got, prepared(t, db))
	}
}

// waitForIdlePool waits until no session is in use or being reset, so that the next call reuses the last one.
func waitForIdlePool(t *testing.T, a *database) {
	t.Helper()
	testkit.Eventually(t, func() error {
		if n := a.pool.Stat().AcquiredConns(); n != 0 {
			return fmt.Errorf("%d sessions are in use", n)
		}
		return nil
	})
}

// The agent uses the schema that a Prisma or JDBC URL names.
func schemaInDSN(t *testing.T, b *fixture) {
	for parameter, schema := range map[string]string{"schema=Shop": `"Shop"`, "currentSchema=Shop,public": "shop"} {
		dsn := b.database(t)
		db := open(t, dsn)
		mustExec(t, db, `CREATE SCHEMA `+schema)
		if err := tryOpen(t.Context(), dsn+"&"+parameter); err != nil {
			t.Fatalf("%s: %v", parameter, err)
		}
		if !queryValue[bool](t, db, `SELECT to_regclass($1) IS NOT NULL`, schema+".assent_outcome") {
			t.Errorf("%s: the agent's tables are not in the schema %s", parameter, schema)
		}
	}
}

// Session state does not leak from one branch to the next.
func sessions(t *testing.T, b *fixture) {
	for _, pooled := range []bool{false, true} {
		dsn := b.database(t)
		db := open(t, dsn)
		mustExec(t, db, `CREATE SCHEMA other; CREATE TABLE other.account AS SELECT * FROM account;
			CREATE FUNCTION settle_in() RETURNS int LANGUAGE plpgsql AS $$ BEGIN SET search_path = other; PERFORM pg_advisory_lock(7); RETURN 1; END $$`)
		if pooled {
			through, err := url.Parse(dsn)
			if err != nil {
				t.Fatal(err)
			}
			through.Host = newPooler(t, dsn, 1).Addr().String()
			dsn = through.String()
		}
		a := start(t, dsn, func(s *Settings) { s.MaxConnections = 1 })
		for _, leaves := range []string{
			`{"sql":"CREATE TEMP TABLE account AS SELECT * FROM public.account"}`, `{"sql":"CREATE TEMP VIEW account AS SELECT * FROM public.account"}`,
			`{"sql":"SELECT settle_in()"}`, `{"sql":"UPDATE public.account SET balance = balance + 0 * settle_in() WHERE id = 2"}`, // on the fast path
		} {
			before := queryValue[int](t, db, `SELECT balance FROM public.account WHERE id = 1`)
			waitForIdlePool(t, a)
			c := prepareCall(newID(), op(leaves))
			c.OnePhase = !strings.Contains(leaves, "UPDATE")
			if v := testkit.Must(a.Prepare(t.Context(), c)); v.Vote == "no" {
				t.Fatalf("pooled %t: %s: voted no: %s", pooled, leaves, v.Reason)
			}
			if !c.OnePhase {
				finish(t, a, c.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
			}
			for _, onePhase := range []bool{true, false} {
				c := prepareCall(newID(), op(take5))
				c.OnePhase = onePhase
				waitForIdlePool(t, a)
				vote(t, a, c, "yes", "")
				finish(t, a, c.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
			}
			if now := queryValue[int](t, db, `SELECT balance FROM public.account WHERE id = 1`); now != before-10 {
				t.Errorf("pooled %t: after %s, two debits of 5 left %d of %d", pooled, leaves, now, before)
			}
		}
		if n := queryValue[int](t, db, `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`); n != 0 {
			t.Errorf("pooled %t: %d advisory locks are held", pooled, n)
		}
	}
}

// At SERIALIZABLE, the reads of a read-only branch still conflict with later writes: after a
// report on a closed batch, no receipt can be added to that batch.
func readsCount(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	mustExec(t, db, `CREATE TABLE control (batch int); INSERT INTO control VALUES (1); CREATE TABLE receipt (batch int, amount int)`)
	receipt, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = receipt.Rollback() }()
	var batch int
	if err := receipt.QueryRow(`SELECT batch FROM control`).Scan(&batch); err != nil {
		t.Fatal(err)
	}
	mustExec(t, db, `BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE control SET batch = batch + 1; COMMIT`)
	c := prepareCall(newID(), op(`{"sql":"SELECT count(*) FROM receipt WHERE batch < (SELECT batch FROM control)"}`))
	for range 2 {
		if v := vote(t, a, c, "read_only", ""); !strings.Contains(string(v.Results[0]), `"count":0`) {
			t.Errorf("results %s", v.Results)
		}
	}
	if _, err = receipt.Exec(`INSERT INTO receipt VALUES ($1, 5)`, batch); err == nil {
		err = receipt.Commit()
	}
	if sqlState(err) != serialization {
		t.Errorf("adding a receipt after the report: %v, want a serialization failure", err)
	}
}

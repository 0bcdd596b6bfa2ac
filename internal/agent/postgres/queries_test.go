//go:build integration

package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/participant"
)

func sqlOp(text string) string { return op(fmt.Sprintf(`{"sql":%q}`, text)) }

// executeEach executes the payloads in one call each.
func (d *database) executeEach(t *testing.T, id string, payloads ...string) {
	t.Helper()
	for n := range payloads {
		if x, err := d.Execute(t.Context(), executeCall(id, payloads[:n+1]...)); err != nil || !x.Executed {
			t.Fatalf("%s: got %+v, %v; want it executed", payloads[n], x, err)
		}
	}
}

// runBranch executes the first now operations one by one, prepares the branch, and commits it if it votes yes.
func (d *database) runBranch(t *testing.T, now int, want string, payloads ...string) {
	t.Helper()
	id := newID()
	d.executeEach(t, id, payloads[:now]...)
	if vote(t, d, prepareRest(id, now, payloads...), want, ""); want == "yes" {
		finish(t, d, id, participant.PhaseCommit, participant.OutcomeCommitted)
	}
}

// A query runs once, in the ordinary mode. Its branch votes read_only only if it has written nothing.
func queriesMayWrite(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db := open(t, dsn)
	mustExec(t, db, `
		CREATE FUNCTION try_insert() RETURNS bool LANGUAGE plpgsql AS
			$$ BEGIN INSERT INTO effect (marker) VALUES ('x'); RETURN true; EXCEPTION WHEN OTHERS THEN RETURN false; END $$;
		CREATE EXTENSION postgres_fdw;
		DO $$ BEGIN EXECUTE format('CREATE SERVER self FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host %L, port %L, dbname %L)',
			host(inet_server_addr()), inet_server_port(), current_database()); END $$;
		CREATE USER MAPPING FOR CURRENT_USER SERVER self OPTIONS (user 'postgres');
		CREATE FOREIGN TABLE remote (marker text) SERVER self OPTIONS (table_name 'effect');
		CREATE FUNCTION insert_remotely() RETURNS void LANGUAGE sql AS $$ INSERT INTO remote VALUES ('x') $$;
		SELECT lo_from_bytea(7, 'abc')`)
	a := start(t, dsn, func(s *Settings) { s.MaxConnections, s.Isolation = 2, "read committed" })
	const effects = `SELECT count(*) FROM effect`
	for _, c := range []struct {
		sql, vote string
		effects   int
	}{
		{`SELECT try_insert()`, "yes", 1},
		{`SELECT insert_remotely()`, "no", 0}, // postgres_fdw cannot prepare
		{`SELECT nextval('effect_n_seq')`, "yes", 0},
		{`SELECT FROM account WHERE id = 99 FOR UPDATE`, "yes", 0},
		{`SELECT count(last_value) FROM remote RIGHT JOIN pg_sequences ON true`, "read_only", 0},
		{`SELECT lo_get(7)`, "read_only", 0},
		{`SELECT set_config('transaction_read_only', 'on', true)`, "read_only", 0},
		{`SELECT try_insert(), set_config('transaction_read_only', 'on', true)`, "yes", 1},
		{`SELECT set_config('search_path', '', true)`, "read_only", 0},
	} {
		for now := range 4 {
			before := queryValue[int](t, db, effects)
			a.runBranch(t, now, c.vote, sqlOp(`SELECT 1`), sqlOp(c.sql), sqlOp(`SELECT 2`))
			if n := queryValue[int](t, db, effects) - before; n != c.effects {
				t.Errorf("%s, with %d operations executed: %d effects, want %d", c.sql, now, n, c.effects)
			}
		}
	}
}

// A trigger can recognize the rows of its own transaction by xmin, which differs within a savepoint.
func writesFollowQueriesOutsideSavepoints(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	own := op(`{"sql":"UPDATE account SET note = 'own' WHERE id = 1 AND xmin = pg_current_xact_id()::xid","expect":{"rows":1}}`)
	for now := range 5 {
		a.runBranch(t, now, "yes", op(read1), op(read1), op(take5), own)
	}
	if note := queryValue[string](t, db, `SELECT note FROM account WHERE id = 1`); !strings.Contains(note, "own") {
		t.Errorf("the note is %q", note)
	}
}

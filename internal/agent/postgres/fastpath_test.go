//go:build integration

package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
)

// The fast path must not fail for its own reasons after a statement has run, because a sequence is not rolled back.
func fastPathRunsStatementsOnce(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db := open(t, dsn)
	mustExec(t, db, `CREATE TABLE tagged (tags text[]); CREATE TABLE ruled (n int);
		CREATE RULE note AS ON INSERT TO ruled DO ALSO UPDATE account SET note = 'ruled' WHERE id = 3`)
	a := start(t, dsn, nil)
	a.runBranch(t, 0, "yes", op(take5)) // enables the fast path
	for i, second := range []string{
		`{"sql":"UPDATE account SET note = 'x' WHERE id = ANY($1)","args":[[1,2]]}`,
		`{"sql":"INSERT INTO tagged VALUES ($1)","args":[["a"]]}`,
		`{"sql":"INSERT INTO ruled VALUES (1)","expect":{"rows":1}}`,
		`{"sql":"INSERT INTO tagged VALUES (NULL); -- no tags","expect":{"rows":1}}`,
	} {
		a.runBranch(t, 0, "yes", op(`{"sql":"INSERT INTO effect (marker) VALUES ('invoice')"}`, second))
		if n := queryValue[int](t, db, `SELECT max(n) FROM effect`); n != i+1 {
			t.Errorf("%s: invoice %d has the number %d", second, i+1, n)
		}
	}
}

// A setting that a trigger changes for its session reaches neither the next branch nor, behind a pooler, the application.
func fastPathRestoresSettings(t *testing.T, b *fixture) {
	pooler := b.Bouncer(t, "pool_mode = transaction", "default_pool_size = 1")
	for _, port := range []int{b.Port, pooler.Port} {
		for _, when := range []string{"NOT DEFERRABLE", "INITIALLY DEFERRED"} {
			dsn := strings.Replace(b.database(t), fmt.Sprint(":", b.Port, "/"), fmt.Sprint(":", port, "/"), 1)
			db := open(t, dsn)
			mustExec(t, db, `CREATE SCHEMA archive; CREATE TABLE archive.effect (marker text); CREATE TABLE event (n int);
				CREATE FUNCTION wander() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN SET search_path = archive, public; RETURN NULL; END';
				CREATE CONSTRAINT TRIGGER wander AFTER INSERT ON event `+when+` FOR EACH ROW EXECUTE FUNCTION wander()`)
			a := start(t, dsn, func(s *Settings) { s.MaxConnections = 2 })
			a.runBranch(t, 0, "yes", op(take5)) // enables the fast path
			const rounds = 4
			for range rounds {
				a.runBranch(t, 0, "yes", sqlOp(`INSERT INTO event VALUES (1)`))
				a.runBranch(t, 0, "yes", sqlOp(`INSERT INTO effect (marker) VALUES ('x')`))
			}
			n, fast := queryValue[int](t, db, `SELECT count(*) FROM public.effect`), testutil.ToFloat64(a.metrics.fast)
			if n != rounds || fast != 2*rounds {
				t.Errorf("port %d, %s: %d of %d rows are in their table, after %v branches on the fast path", port, when, n, rounds, fast)
			}
			if path := queryValue[string](t, db, `SHOW search_path`); strings.Contains(path, "archive") {
				t.Errorf("port %d, %s: the application's search path is %s", port, when, path)
			}
		}
	}
}

// ledger posts two legs for each sale, under a deferred check.
const ledger = `CREATE TABLE sale (n int); CREATE TABLE leg (n int);
	CREATE FUNCTION post() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN INSERT INTO leg VALUES (5); INSERT INTO leg VALUES (-5); RETURN NULL; END';
	CREATE FUNCTION balanced() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ASSERT (SELECT sum(n) FROM leg) = 0; RETURN NULL; END';
	CREATE CONSTRAINT TRIGGER post AFTER INSERT ON sale INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION post();
	CREATE CONSTRAINT TRIGGER balanced AFTER INSERT ON leg INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION balanced();`

// At the end of a transaction, a deferred check waits for the other deferred triggers.
func fastPathKeepsChecksDeferred(t *testing.T, b *fixture) {
	for _, schema := range []string{ledger, ledger + swallowing} {
		dsn := b.database(t)
		mustExec(t, open(t, dsn), schema)
		a := start(t, dsn, nil)
		a.runBranch(t, 0, "yes", op(take5)) // enables the fast path
		a.runBranch(t, 0, "yes", sqlOp(`INSERT INTO sale VALUES (1)`))
	}
}

// A list for a JSON parameter needs no conversion, so its branch keeps the fast path.
func fastPathTakesJSONLists(t *testing.T, b *fixture) {
	dsn := b.database(t)
	mustExec(t, open(t, dsn), ledger+`ALTER TABLE sale ADD lines jsonb`)
	a := start(t, dsn, nil)
	a.runBranch(t, 0, "yes", op(take5)) // enables the fast path
	const sell = `{"sql":"INSERT INTO sale (lines) VALUES ($1)","args":[[1,2]]}`
	a.runBranch(t, 0, "yes", op(sell))
	a.runBranch(t, 0, "yes", op(take5, sell))
}

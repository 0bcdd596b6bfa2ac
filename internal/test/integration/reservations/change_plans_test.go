//go:build integration

package reservations

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The plans of a group's session must also use the keys of holds, facts and incidents, although those tables were empty.
//
//tiers:deep
func TestChangesReadNoWholeTableOnPostgres(t *testing.T) {
	const rows = 5000
	const file = heldShop + `
  open: {insert: card, values: [code]}
`
	server := pgtest.Start(t, "autovacuum = off")
	t.Run("sales beside many holds", func(t *testing.T) { salesReadFewHolds(t, server) })
	for _, form := range []string{"declared", "pasted"} {
		t.Run(form, func(t *testing.T) {
			testkit.NoError(t, server.SQL(t.Context(), "postgres", "CREATE DATABASE "+form))
			db, err := sql.Open("pgx", server.DSN(form))
			testkit.NoError(t, err)
			defer db.Close()
			d := &database{t, "postgres", server.DSN(form), db}
			d.withShop()
			d.exec("CREATE TABLE card (n serial PRIMARY KEY, code int NOT NULL UNIQUE)")
			// The expiry and the search for migrated holds would read all holds.
			noExpiry := func(s *agent.Settings) { s.Database.(*postgres.Settings).ExpiryInterval = time.Hour }
			in := d.startAdjusted(file, noExpiry)
			if form == "pasted" {
				in.stop()
				in = d.startAdjusted(d.check(file).Derived, noExpiry)
			}
			code := 0
			orders := func(n int) {
				for range n {
					in.commits(buy("hold", "cart", 1, 1), book("hold", "cart", "Ada"))
					in.rollBack(in.accepts(buy("keep", "cart", 1, 1), book("keep", "cart", "Ada")))
					in.commits(buy("release", "cart", 1, 0), book("keep", "cart", "Ada"))
					in.commits(`{"op":"unbook","name":"1A"}`)
					code++
					open := fmt.Sprintf(`{"op":"open","code":%d}`, code)
					in.rollBack(in.accepts(open))
					in.commits(open)
				}
			}
			d.exec("VACUUM ANALYZE assent_change.hold, assent_change.fact, assent_change.incident")
			orders(12) // the server considers a generic plan after five executions
			series := fmt.Sprintf(" FROM generate_series(1, %d) n", rows)
			d.exec("INSERT INTO assent_change.hold (target, row_key, name, kind, service) SELECT 'other', n, n, 'take', 'other'"+series,
				"INSERT INTO assent_change.fact SELECT 'other', ("+pgtest.OldID+")::uuid, 0, 0"+series,
				"INSERT INTO assent_change.incident SELECT 'other', ("+pgtest.OldID+")::uuid, 0, 0, '', ''"+series)
			before := in.counter("grouped_calls")
			orders(2)
			if in.counter("grouped_calls") == before {
				t.Fatal("no call has joined a group")
			}
			in.stop()
			for _, table := range []string{"hold", "fact", "incident"} {
				if read := server.Reads(t, form, "assent_change."+table).Rows; read >= rows {
					t.Errorf("%d rows were read in %s, which has %d", read, table, rows)
				}
			}
		})
	}
}

// A sale compares its counter with the holds of its row. One popular row must slow neither its own sales nor those of other rows.
func salesReadFewHolds(t *testing.T, server *pgtest.Cluster) {
	const holds = 5000
	testkit.NoError(t, server.SQL(t.Context(), "postgres", "CREATE DATABASE sales"))
	db := testkit.Value(sql.Open("pgx", server.DSN("sales")))(t)
	defer db.Close()
	d := &database{t, "postgres", server.DSN("sales"), db}
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, allocated int NOT NULL)", fmt.Sprintf("INSERT INTO stock VALUES (1, %d), (2, 0)", holds))
	in := d.startAdjusted("operations: {buy: {use: stock.allocated, by: id, max: 9999, hold: 1h}}",
		func(s *agent.Settings) { setExpiryInterval(s, time.Hour) })
	d.exec(fmt.Sprintf(`INSERT INTO assent_change.hold (target, row_key, name, kind, service, amount)
		SELECT 'public.stock.allocated', '[1]', n, 'use', 'other', 1 FROM generate_series(1, %d) n`, holds), "ANALYZE assent_change.hold")
	for i := range 16 { // the server considers a generic plan after five executions
		in.commits(fmt.Sprintf(`{"op":"buy","id":%d,"amount":1}`, 1+i%2))
	}
	in.stop()
	if read := server.Reads(t, "sales", "assent_change.hold").Rows; read == 0 || read >= holds {
		t.Errorf("the sales have read %d of %d holds", read, holds)
	}
}

// Only the statements on Assent's tables may run without sequential scans.
func TestOtherStatementsKeepTheirPlannerOnPostgres(t *testing.T) {
	const file = `
operations:
  open: {insert: card, values: [code]}
  show:
    locks: [{key: settings, mode: shared}]
    reserve:
      - sql: SELECT count(*) FROM assent_change.fact
      - sql: SELECT current_setting('enable_seqscan') || ' ' || current_setting('jit') AS settings
    confirm: [{sql: SELECT 1}]
`
	d := postgresServer(t, false, "jit = on")(t)
	d.exec("CREATE TABLE card (n serial PRIMARY KEY, code int NOT NULL UNIQUE)")
	d.start("operations: {open: {insert: card, values: [code]}}").stop() // creates the table of facts
	in := d.start(file)
	for code := range 3 {
		in.vote(prepare(fmt.Sprintf(`{"op":"open","code":%d}`, code), `{"op":"show"}`), `yes .*"on on"`)
	}
	if in.counter("grouped_calls") == 0 {
		t.Fatal("no call has joined a group")
	}
}

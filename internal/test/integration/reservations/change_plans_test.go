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
func TestChangesReadNoWholeTableOnPostgres(t *testing.T) {
	const rows = 5000
	const file = heldShop + `
  open: {insert: card, values: [code]}
`
	server := pgtest.Start(t, "autovacuum = off")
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

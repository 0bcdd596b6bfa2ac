//go:build integration

package reservations

import (
	"database/sql"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A group's session keeps its plans, including those that it made while the table was empty.
//
//tiers:deep
func TestGroupsReadNoWholeTableOnPostgres(t *testing.T) {
	const rows = 5000
	server := pgtest.Start(t, "autovacuum = off")
	testkit.NoError(t, server.SQL(t.Context(), "postgres", "CREATE DATABASE bank"))
	db, err := sql.Open("pgx", server.DSN("bank"))
	testkit.NoError(t, err)
	defer db.Close()
	d := (&database{t, "postgres", server.DSN("bank"), db}).withAccounts()
	in := d.start(bank, "--sweep-interval=1h")
	orders := func(n int) {
		for range n {
			in.commit(in.vote(prepare(credit(1, 1)), "yes"))
		}
	}
	d.exec(`VACUUM ANALYZE assent_outcome`)
	orders(10)
	d.exec(pgtest.OldOutcomes(rows))
	before := in.counter("grouped_calls")
	orders(10)
	if in.counter("grouped_calls") == before {
		t.Fatal("no call has joined a group")
	}
	in.stop()
	if read := server.Reads(t, "bank", "assent_outcome").Rows; read >= rows {
		t.Errorf("%d rows were read in a table of %d", read, rows)
	}
}

//go:build integration

package sdksql_test

import (
	"database/sql"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/sdk/sql/writes"
)

// All transactions share a session, whose counts still include the earlier ones.
func readingsDifferAfterAWrite(t *testing.T, b *bank) {
	b.db.SetMaxOpenConns(1)
	b.exec(`CREATE TABLE account (id int PRIMARY KEY)`, `INSERT INTO account VALUES (1)`, `CREATE SEQUENCE numbers`,
		`CREATE SCHEMA other`, `CREATE UNLOGGED TABLE other.cache (id int)`,
		`CREATE TABLE entry (id int) PARTITION BY LIST (id)`, `CREATE TABLE other.entry_1 PARTITION OF entry DEFAULT`,
		`CREATE FUNCTION book() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO other.cache VALUES (1)'`,
		`CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM account`)
	differs := func(setup, work string) bool {
		tx := b.begin(sql.LevelReadCommitted)
		defer func() { _ = tx.Rollback() }()
		var before, after string
		testkit.Must(tx.ExecContext(t.Context(), setup))
		testkit.NoError(t, tx.QueryRowContext(t.Context(), writes.PostgreSQL).Scan(&before))
		testkit.Must(tx.ExecContext(t.Context(), work))
		testkit.NoError(t, tx.QueryRowContext(t.Context(), writes.PostgreSQL).Scan(&after))
		return before != after
	}
	const entry = `INSERT INTO effect VALUES ('a branch begins with a write')`
	for _, c := range []struct {
		work  string
		write bool
	}{
		{`INSERT INTO account VALUES (2)`, true},
		{`UPDATE account SET id = 2`, true},
		{`DELETE FROM account`, true},
		{`INSERT INTO entry VALUES (1)`, true},
		{`SET LOCAL ROLE pg_monitor; SELECT book()`, true},
		{`SAVEPOINT s; DELETE FROM account`, true},
		{`SAVEPOINT s; DELETE FROM account; RELEASE s`, true},
		{`TRUNCATE account`, true},
		{`INSERT INTO account VALUES (2); TRUNCATE account`, true},
		{`REFRESH MATERIALIZED VIEW total`, true},
		{`CREATE TABLE added ()`, true},
		{`SELECT lo_from_bytea(0, 'text')`, true},
		{`SELECT * FROM account FOR UPDATE`, false},
		{`INSERT INTO account VALUES (1) ON CONFLICT DO NOTHING`, false},
		{`DELETE FROM account WHERE id < 0`, false},
		{`SELECT nextval('numbers')`, false},
		{`SET LOCAL ROLE pg_monitor; SET LOCAL search_path = other`, false},
	} {
		if got := differs(entry, c.work); got != c.write {
			t.Errorf("%s: the readings differ: %t, want %t", c.work, got, c.write)
		}
	}
	if !differs(`SET LOCAL track_counts = off`, `DELETE FROM account`) {
		t.Error("without track_counts, a write goes unnoticed")
	}
}

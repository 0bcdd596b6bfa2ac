//go:build integration

package assenttest_test

import (
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestPostgreSQLDatabaseIsNewAndIsDroppedDespiteAPreparedTransaction(t *testing.T) {
	server := pgtest.Start(t, "max_prepared_transactions = 10")
	for range 2 {
		t.Run("", func(t *testing.T) {
			db := assenttest.PostgreSQL(t, server.DSN("postgres"), `CREATE TABLE item (n int); CREATE TABLE shelf (n int)`)
			testkit.Value(db.Exec(`BEGIN; INSERT INTO item VALUES (1); PREPARE TRANSACTION 'left'`))(t)
		})
	}
	if left := testkit.Value(server.Query(t.Context(), "postgres", `SELECT datname FROM pg_database WHERE datname LIKE 'assenttest%'`))(t); len(left) > 0 {
		t.Errorf("databases are left: %q", left)
	}
}

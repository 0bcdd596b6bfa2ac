//go:build integration

package e2e

import (
	"database/sql"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

// TestOutboxGuideSkipsDuplicates follows the guide's steps in consumers that get each message concurrently. Half of them
// crash before their commit.
func TestOutboxGuideSkipsDuplicates(t *testing.T) {
	t.Parallel()
	const page = "docs/guides/outbox.md"
	db, err := sql.Open("pgx", pgtest.Start(t).DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for _, statement := range []string{blocks(t, page, "sql", "CREATE TABLE inbox")[0], "CREATE TABLE invoice (event text)"} {
		if _, err := db.Exec(statement); err != nil {
			t.Fatal(err)
		}
	}
	record := blocks(t, page, "sql", "INSERT INTO inbox")[0]
	handle := func(id string, crash bool) error {
		tx, err := db.Begin()
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }() // fails after a commit
		result, err := tx.Exec(record, id)
		if err != nil {
			return err
		}
		inserted, err := result.RowsAffected()
		if inserted == 1 {
			_, err = tx.Exec("INSERT INTO invoice VALUES ($1)", id)
		}
		if err != nil || crash {
			return err
		}
		return tx.Commit()
	}
	for _, id := range []string{"a/1/0", "a/1/1", "b/1/0"} {
		if err := handle(id, true); err != nil {
			t.Fatal(err)
		}
		var consumers sync.WaitGroup
		for i := range 8 {
			consumers.Go(func() {
				if err := handle(id, i%2 == 0); err != nil {
					t.Error(err)
				}
			})
		}
		consumers.Wait()
	}
	var got string
	if err := db.QueryRow("SELECT string_agg(event, ' ' ORDER BY event) FROM invoice").Scan(&got); err != nil || got != "a/1/0 a/1/1 b/1/0" {
		t.Errorf("invoices = %q (error: %v), want one for each message", got, err)
	}
}

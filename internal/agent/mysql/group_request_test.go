//go:build integration

package mysql

import (
	"database/sql/driver"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A group skips the results after a refusal. One of those queries may fail after it has sent its columns.
func TestSkippedQueryFailsWithoutStallingItsSession(t *testing.T) {
	f := newFixture(t, "CREATE FUNCTION refuse() RETURNS int BEGIN SIGNAL SQLSTATE '45000'; RETURN 1; END")
	testkit.NoError(t, onSession(t.Context(), f.open().db, func(s *session) error {
		s.tainted = true
		// If Close waits for a response that never comes, the server ends that wait by closing the connection.
		rows, err := s.QueryContext(t.Context(), "SET wait_timeout = 10; SELECT 1; SELECT refuse() FROM account; SELECT 2", nil)
		if err != nil {
			return err
		}
		if err := skipResults(rows.(driver.RowsNextResultSet)); !violatesConstraint(err) {
			t.Errorf("got %v, want the function's error", err)
		}
		return rows.Close()
	}))
}

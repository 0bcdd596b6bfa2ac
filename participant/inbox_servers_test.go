//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/participant"
)

func testPostgresInbox(t *testing.T, s *postgres) {
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelSerializable} {
		dsn := s.database(t)
		testInbox(t, participant.PostgreSQL(), func() *sql.DB { return openPostgres(t, dsn) }, level)
	}
}

func testMySQLInbox(t *testing.T, s *mysqltest.Server) {
	for level, parameters := range map[sql.IsolationLevel]string{sql.LevelDefault: "", sql.LevelReadCommitted: "?clientFoundRows=true&interpolateParams=true"} {
		name := mysqlLedgerDatabase(t, s)
		testInbox(t, participant.MySQL(), func() *sql.DB { return s.Open(t, name+parameters) }, level)
	}
	t.Run("ignored deadlock", func(t *testing.T) {
		db := s.Open(t, mysqlLedgerDatabase(t, s))
		inbox := startInbox(t, participant.InboxConfig{Consumer: "billing", DB: db, Dialect: participant.MySQL()})
		if _, err := inbox.Handle(t.Context(), "id", func(ctx context.Context, tx *sql.Tx) error {
			loseDeadlock(ctx, t, db, tx)
			return addEntry(ctx, tx)
		}); err == nil {
			t.Error("Handle succeeded")
		}
		expectCount(t, db, 0, `SELECT count(*) FROM entry`)
	})
}

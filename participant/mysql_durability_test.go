//go:build integration

package participant_test

import (
	"database/sql"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/participant"
)

// InnoDB makes a commit visible before it is synced. A duplicate that arrives in between must not be acknowledged until
// the sync. The test prolongs that interval by turning off the sync during the first call.
func testMySQLDuplicatesAreDurable(t *testing.T, s *mysqltest.Server) {
	name := mysqlLedgerDatabase(t, s)
	db, service := s.Open(t, name), &hotel{config: withMySQL(false)}
	p := start(t, db, withMySQL(false))
	inbox := startInbox(t, participant.InboxConfig{Consumer: "billing", DB: db, Dialect: participant.MySQL()})
	client := service.start(t, db, service.rooms())
	prepared, marked := newID(), newID()
	prepare := func() { vote(t, p, prepareCall(prepared, debit("a")), "yes") }
	handle := func() {
		if _, err := inbox.Handle(t.Context(), "id", addEntry); err != nil {
			t.Fatal(err)
		}
	}
	mark := func() {
		tx, err := db.BeginTx(t.Context(), &sql.TxOptions{})
		if err == nil {
			err = client.Mark(t.Context(), tx, marked)
		}
		if err != nil || tx.Commit() != nil {
			t.Fatalf("the mark was not committed: %v", err)
		}
	}
	for _, tt := range []struct {
		table         string
		first, second func()
	}{
		{"assent_outcome", prepare, prepare},
		{"assent_inbox", handle, handle},
		{"assent_action", mark, func() { act(t, client.Handler(), marked, "sold/do", `null`, 200) }},
	} {
		mustSQL(t, s, name, "SET GLOBAL innodb_flush_log_at_timeout = 600",
			"CREATE TRIGGER hurry_"+tt.table+" AFTER INSERT ON "+tt.table+" FOR EACH ROW SET GLOBAL innodb_flush_log_at_trx_commit = 0")
		tt.first()
		mustSQL(t, s, "", "SET GLOBAL innodb_flush_log_at_trx_commit = 1")
		tt.second()
		s.Kill()
		if err := s.Restart(); err != nil {
			t.Fatal(err)
		}
		expectCount(t, db, 1, `SELECT count(*) FROM `+tt.table)
	}
}

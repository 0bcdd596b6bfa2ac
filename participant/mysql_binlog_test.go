//go:build integration

package participant_test

import (
	"database/sql"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// With a binary log, MariaDB does not sync XA COMMIT ONE PHASE, and recovers the transaction as prepared.
func testXAOnePhaseCrash(t *testing.T, s *mysqltest.Server) {
	db := s.Open(t, mysqlLedgerDatabase(t, s))
	expectOnePhaseSurvivesCrash(t, s, db, start(t, db, withMySQL(true)))
}

func expectOnePhaseSurvivesCrash(t *testing.T, s *mysqltest.Server, db *sql.DB, p *participant.Participant) {
	t.Helper()
	mustSQL(t, s, "", "SET GLOBAL innodb_flush_log_at_timeout = 600") // no background sync before the crash
	c := prepareCall(newID(), debit("a"))
	c.OnePhase = true
	if v := retryCall(t, p.Prepare, c); v.Vote != "yes" {
		t.Fatalf("voted %+v", v)
	}
	s.Kill()
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	expectCount(t, db, 1, `SELECT count(*) FROM entry WHERE txn = ?`, c.Transaction)
	status(t, p, c.Transaction, participant.OutcomeCommitted)
}

// An interrupted one-phase commit ends exactly once, and the next call determines how.
func testXAOnePhaseInterrupted(t *testing.T, s *mysqltest.Server) {
	name := mysqlLedgerDatabase(t, s)
	var cut atomic.Bool
	db := s.Open(t, name)
	p := start(t, openIntercepted(t, s, name, func(conn net.Conn, packet []byte) (int, error) {
		if _, ok := statementIn(packet, "XA COMMIT "); ok && cut.CompareAndSwap(true, false) {
			return len(packet), conn.Close()
		}
		return conn.Write(packet)
	}), withMySQL(true))
	for entries, want := range []participant.Outcome{participant.OutcomeRolledBack, participant.OutcomeCommitted} {
		c := prepareCall(newID(), debit("a"))
		c.OnePhase = true
		cut.Store(true)
		if v, err := p.Prepare(t.Context(), of(c)); err == nil {
			t.Fatalf("voted without a commit: %+v", v)
		}
		if want == participant.OutcomeCommitted {
			if v := retryCall(t, p.Prepare, c); v.Vote != "yes" || len(v.Results) != 1 {
				t.Errorf("the retry voted %+v", v)
			}
		}
		if got := retryCall(t, p.Finish, finishCall(c.Transaction, participant.PhaseRollback)); got != want {
			t.Errorf("outcome %s, want %s", got, want)
		}
		expectCount(t, db, entries, `SELECT count(*) FROM entry WHERE txn = ?`, c.Transaction)
	}
}

// The server gains its binary log while the participant is running.
func testXABinlogTurnedOn(t *testing.T, s *mysqltest.Server) {
	restart := func(flags ...string) {
		s.Shutdown()
		if err := s.Restart(flags...); err != nil {
			t.Fatal(err)
		}
	}
	restart("--skip-log-bin")
	db := s.Open(t, mysqlLedgerDatabase(t, s))
	p := start(t, db, withMySQL(true))
	restart()
	expectOnePhaseSurvivesCrash(t, s, db, p)
}

// A setting that becomes unsafe stops new branches. Prepared branches still end and free their locks, but their
// decisions are not acknowledged.
func testXASettingsChanged(t *testing.T, s *mysqltest.Server) {
	db := s.Open(t, mysqlLedgerDatabase(t, s))
	p := start(t, db, withMySQL(true))
	for _, setting := range []string{"sync_binlog", "innodb_flush_log_at_trx_commit"} {
		earlier := newID()
		vote(t, p, prepareCall(earlier, debit("a")), "yes")
		mustSQL(t, s, "", "SET GLOBAL "+setting+" = 0")
		if v, err := p.Prepare(t.Context(), of(prepareCall(newID(), debit("b")))); !strings.Contains(fmt.Sprint(err), setting+"=0") {
			t.Errorf("with %s=0: %+v, %v", setting, v, err)
		}
		if o, err := p.Finish(t.Context(), of(finishCall(earlier, participant.PhaseRollback))); !strings.Contains(fmt.Sprint(err), setting+"=0") {
			t.Errorf("rollback with %s=0: %q, %v", setting, o, err)
		}
		testkit.Value(db.Exec(`SELECT * FROM assent_outcome FOR UPDATE NOWAIT`))(t)
		mustSQL(t, s, "", "SET GLOBAL "+setting+" = 1")
		finish(t, p, earlier, participant.PhaseRollback, participant.OutcomeRolledBack)
	}
}

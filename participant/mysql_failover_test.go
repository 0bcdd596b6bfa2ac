//go:build integration

package participant_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/participant"
)

// The server waits for a semi-synchronous replica that never connects, at its default wait point.
func TestXAResponsesWaitForTheReplicaAndNeedAWritableServer(t *testing.T) {
	s := mysqltest.Start(t, mysqltest.Options{Binlog: true})
	set := "SET GLOBAL rpl_semi_sync_master_"
	if !s.MariaDB {
		set = "SET GLOBAL rpl_semi_sync_source_"
		mustSQL(t, s, "", "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
	}
	admin := s.Open(t, "")
	database := mysqlLedgerDatabase(t, s)
	p := start(t, s.Open(t, database), withMySQL(true))
	earlier, later := newID(), newID()
	vote(t, p, prepareCall(earlier, debit("a")), "yes")
	onePhase := prepareCall(newID(), debit("c"))
	onePhase.OnePhase = true
	// The open mark must not delay any call.
	holdSerializableMark(t, s, database, participant.RegistrationFor(p, "").Identity)
	for _, c := range []struct {
		name string
		call func() (any, error)
	}{
		{"prepare", func() (any, error) { return p.Prepare(t.Context(), of(prepareCall(later, debit("b")))) }},
		{"one phase", func() (any, error) { return p.Prepare(t.Context(), of(onePhase)) }},
		{"repeated prepare", func() (any, error) { return p.Prepare(t.Context(), of(prepareCall(earlier, debit("a")))) }},
		{"commit", func() (any, error) { return p.Finish(t.Context(), of(finishCall(earlier, participant.PhaseCommit))) }},
		{"status", func() (any, error) { return p.Status(t.Context(), of(finishCall(earlier, participant.PhaseStatus))) }},
	} {
		mustSQL(t, s, "", set+"timeout = 3600000", set+"enabled = ON")
		result := make(chan error, 1)
		go func() {
			_, err := c.call()
			if strings.Contains(fmt.Sprint(err), "settings have just changed") {
				_, err = c.call()
			}
			result <- err
		}()
		for len(result) == 0 && one(t, admin, `SELECT count(*) FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'`) == 0 {
			time.Sleep(time.Millisecond)
		}
		if len(result) > 0 {
			t.Errorf("%s: responded without the replica", c.name)
		}
		mustSQL(t, s, "", set+"enabled = OFF")
		if err := <-result; err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}

	if list, err := p.InDoubt(t.Context(), "", 0, 10); len(list) != 1 || !list[0].HoldsLocks {
		t.Errorf("in doubt: %+v, %v; want one branch that holds locks", list, err)
	}
	mustSQL(t, s, "", "SET GLOBAL read_only = ON") // read_only does not stop root
	if o, err := p.Finish(t.Context(), of(finishCall(later, participant.PhaseCommit))); !strings.Contains(fmt.Sprint(err), "read-only") {
		t.Errorf("commit on a read-only server: %q, %v", o, err)
	}
	mustSQL(t, s, "", "SET GLOBAL read_only = OFF")
	finish(t, p, later, participant.PhaseCommit, participant.OutcomeCommitted)
}

// holdSerializableMark simulates an application that hangs after the mark of a local commit, and so keeps
// its shared locks.
func holdSerializableMark(t *testing.T, s *mysqltest.Server, database, identity string) {
	mustSQL(t, s, database, localcommit.MySQLTable, localcommit.MySQLProcedure)
	tx, err := s.Open(t, database).BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tx.Rollback() })
	scope := localcommit.Scope("shop", "00000001-0000000000000001")
	if _, err := tx.ExecContext(t.Context(), localcommit.Mark(localcommit.MySQLCheck, newID(), identity, scope)); err != nil {
		t.Fatal(err)
	}
}

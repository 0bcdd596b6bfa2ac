package participant_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// forgotten sends the watermark below to the service with the prepare herald, and waits until the given row is deleted.
func forgotten(t *testing.T, p *participant.Participant, db *sql.DB, herald *participant.Call, below, row string) {
	t.Helper()
	herald.ForgottenBelow = below
	vote(t, p, herald, "yes")
	testkit.Await(t, "the row of a forgotten transaction is deleted", func() bool {
		return one(t, db, `SELECT count(*) FROM assent_outcome WHERE txn = '`+row+`'`) == 0
	})
}

// When two services share a database, one service's watermark does not apply to the other's branches, even
// in the same shard.
func TestWatermarksArePerService(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	begin := func(service string) *participant.Participant {
		return start(t, db, func(c *participant.Config) {
			c.Service, c.Handler, c.ForgetInterval = service, handler{}, time.Millisecond
		})
	}
	a, b := begin("a"), begin("b")
	now := time.Now().UnixMilli()
	ofA, ofB, late := id(now), id(now+1), id(now+2)
	for tx, p := range map[string]*participant.Participant{ofA: a, ofB: b} {
		vote(t, p, prepareCall(tx, `1`), "yes")
		finish(t, p, tx, participant.PhaseCommit, participant.OutcomeCommitted)
	}
	doubt := id(now + 5)
	forgotten(t, a, db, prepareCall(doubt, `1`), floorID(now+4), ofA)
	if list, err := b.InDoubt(t.Context(), "", 0, 10); err != nil || len(list) != 0 {
		t.Errorf("b's in-doubt branches = %v, %v; want none", list, err)
	}
	if list, err := a.InDoubt(t.Context(), "", 0, 10); err != nil || len(list) != 1 || list[0].Transaction != doubt {
		t.Errorf("a's in-doubt branches = %v, %v; want only its own", list, err)
	}
	b = begin("b") // a new process, which has received no watermark
	finish(t, b, ofB, participant.PhaseCommit, participant.OutcomeCommitted)
	vote(t, b, prepareCall(late, `1`), "yes")
	vote(t, begin("a"), prepareCall(id(now+3), `1`), "no")
	finish(t, b, late, participant.PhaseCommit, participant.OutcomeCommitted)
	forgotten(t, b, db, prepareCall(id(now+6), `1`), floorID(now+4), ofB)
}

// Some rows must be retained, here because another shard has a stuck transaction. Cleanup
// scans them once, not after every new watermark or restart.
func TestCleanupDoesNotRescanRetainedRows(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	begin := func() *participant.Participant {
		return start(t, db, func(c *participant.Config) { c.Handler, c.ForgetInterval = handler{}, time.Millisecond })
	}
	p := begin()
	now := time.Now().UnixMilli()
	round := func(p *participant.Participant, n int64) {
		t.Helper()
		tx := id(now + 10*n)
		vote(t, p, prepareCall(tx, `1`), "yes")
		finish(t, p, tx, participant.PhaseCommit, participant.OutcomeCommitted)
		forgotten(t, p, db, prepareCall(id(now+10*n+5), `1`), floorID(now+10*n+1), tx)
	}
	// The first pass deletes an older version's row, which names no service. A row that is inserted later into the
	// cleaned range survives unless that range is scanned again.
	old := func(tx, state string) {
		t.Helper()
		if _, err := db.Exec(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
			VALUES (?, 1, ?, '', 1, 0, '', 1, 0, 0)`, tx, state); err != nil {
			t.Fatal(err)
		}
	}
	old(id(now-2), "rolled_back")
	// This committed row may belong to another service, whose commit the coordinator is still retrying.
	foreign := id(now - 3)
	old(foreign, "committed")
	round(p, 0)
	if result, err := db.Exec(`DELETE FROM assent_outcome WHERE txn = ?`, foreign); err != nil {
		t.Fatal(err)
	} else if n, _ := result.RowsAffected(); n != 1 {
		t.Error("a committed row that names no service was deleted")
	}
	if n := one(t, db, `SELECT count(*) FROM assent_outcome WHERE txn < ?`, floorID(now)); n != 0 {
		t.Fatalf("%d rows from an older version remain", n)
	}
	round(p, 1)
	old(id(now-1), "rolled_back")
	for i := range int64(3) {
		round(p, 2+i)
	}
	p.Close()
	round(begin(), 5)
	if n := one(t, db, `SELECT count(*) FROM assent_outcome WHERE txn < ?`, floorID(now)); n != 1 {
		t.Error("all rows were read again")
	}
}

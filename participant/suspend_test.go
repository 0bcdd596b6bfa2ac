package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/participant"
)

// An interactive client waits for a key that another transaction has, whose commit waits for the
// write lock of the interactive one's open branch. The commit goes through, and the branch goes
// on with what its client was told.
func TestOpenBranchLetsOthersPast(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	p := start(t, db, nil)
	now := time.Now().UnixMilli()
	other, tx := id(now), id(now+1)
	vote(t, p, prepareCall(other, `{"account":"b","amount":-5}`), "yes")

	first, second, third := `{"account":"a","amount":-1}`, `{"account":"a","amount":-2}`, `{"account":"b","amount":-3}`
	x := execute(t, p, executeCall(tx, 0, first), `{"free":99}`)
	finish(t, p, other, participant.PhaseCommit, participant.OutcomeCommitted)
	vote(t, p, prepareCall(id(now+2), `{"account":"c","amount":-5}`), "yes")
	next := executeCall(tx, 1, first, second)
	next.Execution = x.ID
	execute(t, p, next, `{"free":97}`)
	execute(t, p, executeCall(tx, 0, first), `{"free":99}`) // a late duplicate
	finish(t, p, id(now+3), participant.PhaseRollback, participant.OutcomeRolledBack)
	vote(t, p, prepareRest(tx, 2, first, second, third), "yes")
	finish(t, p, tx, participant.PhaseCommit, participant.OutcomeCommitted)
	for account, want := range map[string]int{"a": 97, "b": 92} {
		if got := one(t, db, `SELECT balance FROM account WHERE name = ?`, account); got != want {
			t.Errorf("%s has %d, want %d", account, got, want)
		}
	}
}

// If the operations have other results when they are executed again, the branch is lost; so it
// is at a prepare. A rollback needs nothing to be executed again.
func TestOpenBranchIsLostByOtherResults(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	var runs atomic.Int64
	p := start(t, db, with(scripted(func(ctx context.Context, tx *sql.Tx, b participant.Branch, word string) (json.RawMessage, error) {
		return fmt.Appendf(nil, "%d", runs.Add(1)), entry(ctx, tx, b, word)
	})))
	now := time.Now().UnixMilli()
	for i, end := range []func(tx string){
		func(tx string) {
			refuses(t, p, executeCall(tx, 1, `"a"`, `"b"`), participant.ReasonExecutionLost, true)
		},
		func(tx string) { vote(t, p, prepareRest(tx, 1, `"a"`, `"b"`), "no") },
		func(tx string) {
			before := runs.Load()
			finish(t, p, tx, participant.PhaseRollback, participant.OutcomeRolledBack)
			if runs.Load() != before {
				t.Error("executed again to be rolled back")
			}
		},
	} {
		tx := id(now + int64(i))
		execute(t, p, executeCall(tx, 0, `"a"`), fmt.Sprint(runs.Load()+1))
		finish(t, p, id(now+10), participant.PhaseRollback, participant.OutcomeRolledBack) // waits for the write lock
		end(tx)
		vote(t, p, prepareRest(tx, 1, `"a"`, `"b"`), "no")
		if n := p.OpenBranches(); n != 0 {
			t.Errorf("%d branches are open", n)
		}
		if n := one(t, db, `SELECT count(*) FROM entry`); n != 0 {
			t.Errorf("%d entries of a lost branch", n)
		}
	}
}

// All of the pool is one connection, as people set it for SQLite. An open branch does not keep it
// from the status of branches, nor from what the service reads by itself.
func TestOneConnectionIsShared(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	db.SetMaxOpenConns(1)
	p := start(t, db, nil)
	tx := id(time.Now().UnixMilli())
	first, second := `{"account":"a","amount":-1}`, `{"account":"a","amount":-2}`
	execute(t, p, executeCall(tx, 0, first), `{"free":99}`)
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if o, err := p.Status(ctx, finishCall(tx, participant.PhaseStatus)); err != nil || o != participant.OutcomeUnknown {
		t.Errorf("status: %s, %v", o, err)
	}
	execute(t, p, executeCall(tx, 1, first, second), `{"free":97}`)
	if err := db.QueryRowContext(ctx, `SELECT count(*) FROM account`).Scan(new(int)); err != nil {
		t.Errorf("a read of the service's own: %v", err)
	}
	vote(t, p, prepareRest(tx, 2, first, second, second), "yes")
	finish(t, p, tx, participant.PhaseCommit, participant.OutcomeCommitted)
	if got := one(t, db, `SELECT balance FROM account`); got != 95 {
		t.Errorf("the balance is %d", got)
	}
}

// A service that panics when it executes again leaves no transaction behind.
func TestPanicWhenExecutedAgain(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	var runs atomic.Int64
	p := start(t, db, with(scripted(func(context.Context, *sql.Tx, participant.Branch, string) (json.RawMessage, error) {
		if runs.Add(1) == 2 {
			panic(errDisk)
		}
		return nil, nil
	})))
	tx := id(time.Now().UnixMilli())
	execute(t, p, executeCall(tx, 0, `"a"`), "null")
	finish(t, p, id(1), participant.PhaseRollback, participant.OutcomeRolledBack)
	func() {
		defer func() {
			if err, _ := recover().(error); !errors.Is(err, errDisk) {
				t.Errorf("recovered %v", err)
			}
		}()
		_, _ = p.Execute(t.Context(), executeCall(tx, 1, `"a"`, `"b"`))
	}()
	execute(t, p, executeCall(tx, 1, `"a"`, `"b"`), "null")
	vote(t, p, prepareRest(tx, 2, `"a"`, `"b"`, `"c"`), "yes")
}

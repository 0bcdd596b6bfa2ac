//go:build integration

package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

type localWork func(context.Context, *sql.Tx) error

func statements(list ...string) localWork {
	return func(ctx context.Context, tx *sql.Tx) error {
		for _, statement := range list {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return err
			}
		}
		return nil
	}
}

// workService runs the same work in Prepare, Execute, Commit and Rollback.
type workService struct{ work *localWork }

func (s workService) Prepare(ctx context.Context, tx *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
	return nil, (*s.work)(ctx, tx)
}

func (s workService) Execute(ctx context.Context, tx *sql.Tx, _ participant.Branch) (json.RawMessage, error) {
	return nil, (*s.work)(ctx, tx)
}

func (s workService) Commit(ctx context.Context, tx *sql.Tx, _ participant.Branch) error {
	return (*s.work)(ctx, tx)
}

func (s workService) Rollback(ctx context.Context, tx *sql.Tx, _ participant.Branch) error {
	return (*s.work)(ctx, tx)
}

// configure also makes the work the Do and Undo of the action "book".
func (s workService) configure(way string) func(*participant.Config) {
	return func(c *participant.Config) {
		c.Service, c.Isolation, c.Dialect, c.Handler = "hotel", sql.LevelReadCommitted, participant.PostgreSQL(), s
		if way == "prepare" {
			c.Dialect, c.Handler, c.Preparer = participant.PostgreSQLPrepared(), nil, s
		}
		c.Actions = map[string]participant.Action{"book": {
			Do: func(ctx context.Context, tx *sql.Tx, _ json.RawMessage) (json.RawMessage, error) {
				return nil, (*s.work)(ctx, tx)
			},
			Undo: func(ctx context.Context, tx *sql.Tx, _, _ json.RawMessage) error { return (*s.work)(ctx, tx) },
		}}
	}
}

func testWorkCannotCommit(t *testing.T, s *postgres) {
	eachWay(t, func(t *testing.T, way string) { checkWorkCannotCommit(t, openPostgres(t, s.database(t)), way) })
}

// checkWorkCannotCommit checks that no function of a service can commit its local transaction.
func checkWorkCannotCommit(t *testing.T, db *sql.DB, way string) {
	const write = `INSERT INTO entry VALUES ('t', 1, 'kept', 1)`
	var work localWork
	p := start(t, db, workService{&work}.configure(way))
	inbox, err := participant.NewInbox(t.Context(), participant.InboxConfig{Consumer: "hotel", DB: db, Dialect: participant.PostgreSQL()})
	if err != nil {
		t.Fatal(err)
	}
	defer inbox.Close()
	commit := func(ctx context.Context, tx *sql.Tx) error {
		return errors.Join(statements(write)(ctx, tx), tx.Commit())
	}
	ignoring := func(w localWork) localWork {
		return func(ctx context.Context, tx *sql.Tx) error {
			_ = w(ctx, tx)
			return nil
		}
	}
	for name, ends := range map[string]localWork{
		"tx.Commit":           commit,
		"tx.Commit, ignored":  ignoring(commit),
		"COMMIT":              statements(write, `COMMIT`),
		"COMMIT, ignored":     ignoring(statements(write, `COMMIT`)),
		"COMMIT AND CHAIN":    statements(write, `SET CONSTRAINTS ALL IMMEDIATE`, `COMMIT AND CHAIN`),
		"another transaction": statements(`ROLLBACK`, `BEGIN`, write),
	} {
		t.Run(name, func(t *testing.T) {
			votesNo := func(c *participant.Call) {
				t.Helper()
				if v := vote(t, p, c, "no"); v.Retryable || !strings.Contains(v.Reason, "ended during") {
					t.Errorf("voted %+v", v)
				}
			}
			work = ends
			for _, onePhase := range []bool{false, true} {
				c := prepareCall(newID(), `1`)
				c.OnePhase = onePhase
				votesNo(c)
			}
			refuses(t, p, executeCall(newID(), 0, `1`, `2`), participant.ReasonExecutionLost, true)
			act(t, p.Handler(), newID(), "book/do", `1`, http.StatusUnprocessableEntity)
			if _, err := inbox.Handle(t.Context(), name, ends); err == nil {
				t.Error("the inbox's handler succeeded")
			}

			work = statements()
			open, done, prepared := newID(), newID(), newID()
			execute(t, p, executeCall(open, 0, `1`), "null")
			act(t, p.Handler(), done, "book/do", `1`, http.StatusOK)
			vote(t, p, prepareCall(prepared, `1`), "yes")
			work = ends
			votesNo(prepareRest(open, 1, `1`))
			act(t, p.Handler(), done, "book/undo", `{"payload":1}`, http.StatusServiceUnavailable)
			if o, err := p.Finish(t.Context(), of(finishCall(prepared, participant.PhaseCommit))); way == "reserve" && err == nil {
				t.Errorf("the Handler's Commit succeeded: %s", o)
			}

			work = statements()
			finish(t, p, prepared, participant.PhaseCommit, participant.OutcomeCommitted)
			act(t, p.Handler(), done, "book/undo", `{"payload":1}`, http.StatusOK)
			if ran, err := inbox.Handle(t.Context(), name, work); err != nil || !ran {
				t.Errorf("the redelivery: ran %t, %v", ran, err)
			}
			if n := count(t, db); n != 0 {
				t.Errorf("%d writes were committed, want 0", n)
			}
		})
	}
}

// Once an operation has ended the local transaction, the next one must not run, because it would autocommit.
func testNoOperationAfterTheEnd(t *testing.T, s *postgres) {
	db := openPostgres(t, s.database(t))
	var failing participant.Phase
	in := func(phase participant.Phase) func(context.Context, *sql.Tx, participant.Request) error {
		return func(ctx context.Context, tx *sql.Tx, _ participant.Request) error {
			if phase == failing {
				_ = statements(`INSERT INTO entry VALUES ('t', 1, 'kept', 1)`, `COMMIT`)(ctx, tx)
			}
			return nil
		}
	}
	p := start(t, db, func(c *participant.Config) {
		c.Dialect, c.Handler, c.Operations = participant.PostgreSQL(), nil, map[string]participant.Operation{"add": {
			Prepare: func(ctx context.Context, tx *sql.Tx, r participant.Request) (json.RawMessage, error) {
				return nil, in(participant.PhasePrepare)(ctx, tx, r)
			},
			Commit: in(participant.PhaseCommit), Rollback: in(participant.PhaseRollback),
		}}
	})
	const add = `{"op":"add"}`
	prepared := newID()
	vote(t, p, prepareCall(prepared, add, add), "yes")
	for _, failing = range []participant.Phase{participant.PhaseCommit, participant.PhaseRollback} {
		if o, err := p.Finish(t.Context(), of(finishCall(prepared, failing))); err == nil {
			t.Errorf("%s: outcome = %s, want an error", failing, o)
		}
	}
	failing = participant.PhasePrepare
	vote(t, p, prepareCall(newID(), add, add), "no")
	if n := count(t, db); n != 0 {
		t.Errorf("%d writes were committed, want 0", n)
	}
}

// Work of any kind that waits for a prepared branch must leave a connection for that branch's commit.
func testCommitOvertakesWaitingWork(t *testing.T, s *postgres) {
	const conns = 4
	dsn := s.database(t)
	db, observer := openPostgres(t, dsn), openPostgres(t, dsn)
	db.SetMaxOpenConns(conns)
	var work localWork
	p := start(t, db, func(c *participant.Config) {
		workService{&work}.configure("prepare")(c)
		c.LockTimeout, c.Limits.CallTimeout = 10*deadline, 10*deadline
	})
	for _, kind := range []string{"prepare", "do", "undo", "execute and prepare"} {
		t.Run(kind, func(t *testing.T) {
			work = statements()
			var ids [2 * conns]string
			for i := range ids {
				if ids[i] = newID(); kind == "undo" {
					act(t, p.Handler(), ids[i], "book/do", `1`, http.StatusOK)
				}
			}
			holder := newID()
			work = statements(`LOCK entry`)
			vote(t, p, prepareCall(holder, `1`), "yes")
			work = statements(`SELECT FROM entry`)
			results := make(chan error, len(ids))
			for i, id := range ids {
				go func() {
					var err error
					switch {
					case kind == "do", kind == "undo":
						if w := ask(p.Handler(), id, "book/"+kind, `{"payload":1}`); w.Code != http.StatusOK {
							err = fmt.Errorf("%d %s", w.Code, w.Body)
						}
					case kind == "execute and prepare" && i < conns/2:
						_, err = p.Execute(t.Context(), of(executeCall(id, 0, `1`)))
					default:
						_, err = p.Prepare(t.Context(), of(prepareCall(id, `1`)))
					}
					results <- err
				}()
			}
			awaitLockWaiters(t, observer, conns-1)
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			if o, err := p.Finish(ctx, of(finishCall(holder, participant.PhaseCommit))); err != nil {
				t.Fatalf("the commit: %s, %v", o, err)
			}
			for range ids {
				if err := <-results; err != nil {
					t.Error(err)
				}
			}
			for _, id := range ids {
				finish(t, p, id, participant.PhaseRollback, participant.OutcomeRolledBack)
			}
		})
		if t.Failed() { // the lock is still held
			return
		}
	}
}

func awaitLockWaiters(t *testing.T, db *sql.DB, n int) {
	t.Helper()
	testkit.Await(t, fmt.Sprint(n, " sessions wait for the lock"), func() bool {
		return one(t, db, `SELECT count(*) FROM pg_locks WHERE relation = 'entry'::regclass AND NOT granted`) >= n
	})
}

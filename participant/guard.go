package participant

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
)

// SQLite may end a local transaction in the middle of the work: on RAISE(ROLLBACK) or ON CONFLICT
// ROLLBACK, when a write is interrupted, or when the disk is full. The statement fails, but a service
// may ignore the error and continue. Its later writes would run outside any transaction, so each would
// autocommit, on every attempt of the branch and regardless of its outcome.
//
// To prevent that, a commit hook rejects all commits on the connection while the service is running.
// In addition, before it commits, the package checks that the outcome row that it wrote first still
// exists. The service may have ended the transaction with a statement of its own and begun another.

// guards holds the guard of each driver connection. It is global because a connection has only one
// hook, and several participants may share a database.
var guards struct {
	mu sync.Mutex
	by map[any]*guard
}

// guard blocks commits on one connection. It has no effect if the driver has no commit hook.
type guard struct {
	armed   atomic.Bool // commits are blocked
	tripped atomic.Bool // a commit was attempted since the guard was raised
}

// rejectsCommit is the commit hook. It reports whether to reject the commit.
func (g *guard) rejectsCommit() bool {
	if g.armed.Load() {
		g.tripped.Store(true)
		return true
	}
	return false
}

// maxGuards bounds guards, which may hold entries for closed connections.
const maxGuards = 1024

// guard blocks commits on conn until lower is called. It returns nil if the database needs no guard.
func (p *Participant) guard(conn *sql.Conn) (*guard, error) {
	if !p.cfg.Dialect.mayEndTxEarly {
		return nil, nil //nolint:nilnil // lower and explain accept a nil guard
	}
	var of *guard
	err := conn.Raw(func(raw any) error {
		if !reflect.ValueOf(raw).Comparable() {
			of = &guard{}
			return nil
		}
		guards.mu.Lock()
		defer guards.mu.Unlock()
		if of = guards.by[raw]; of != nil {
			return nil
		}
		if guards.by == nil || len(guards.by) >= maxGuards {
			guards.by = make(map[any]*guard) // guards in use are recreated on demand
		}
		of = &guard{}
		guards.by[raw] = of
		hookCommits(raw, of.rejectsCommit)
		return nil
	})
	if err != nil {
		return nil, err
	}
	of.tripped.Store(false)
	of.armed.Store(true)
	return of, nil
}

func (g *guard) disarm() {
	if g != nil {
		g.armed.Store(false)
	}
}

// hookCommits registers refused as the connection's commit hook. It uses reflection because the
// RegisterCommitHook methods of modernc.org/sqlite and github.com/mattn/go-sqlite3 have differently
// named types, so no interface matches both.
func hookCommits(raw any, refused func() bool) {
	register := reflect.ValueOf(raw).MethodByName("RegisterCommitHook")
	if !register.IsValid() || register.Type().NumIn() != 1 {
		return
	}
	hook := register.Type().In(0)
	if hook.Kind() != reflect.Func || hook.NumIn() != 0 || hook.NumOut() != 1 || !reflect.Zero(hook.Out(0)).CanInt() {
		return
	}
	register.Call([]reflect.Value{reflect.MakeFunc(hook, func([]reflect.Value) []reflect.Value {
		result := reflect.New(hook.Out(0)).Elem()
		if refused() {
			result.SetInt(1) // the commit becomes a rollback
		}
		return []reflect.Value{result}
	})})
}

// explain wraps an error of the work in errTxEndedEarly if it was caused by the premature end of the
// local transaction, unless ctx has ended.
func (g *guard) explain(ctx context.Context, err error) error {
	if ctx.Err() == nil && (errors.Is(err, sql.ErrTxDone) || isCommitGuardError(err) || err != nil && g != nil && g.tripped.Load()) {
		return fmt.Errorf("%w: %w", errTxEndedEarly, err)
	}
	return err
}

// errTxEndedEarly means that the local transaction ended while the service was working in it.
var errTxEndedEarly = errors.New("the local transaction ended during the service's work, along with its writes: " +
	"caused by RAISE(ROLLBACK), ON CONFLICT ROLLBACK, an interrupted statement, a full disk, an ignored deadlock, or a COMMIT or ROLLBACK issued by the service")

// checkTxOpen returns errTxEndedEarly unless tx is still the transaction in which the package wrote
// state to the branch's row before calling the service. On PostgreSQL it also undoes forbidCommit.
func (p *Participant) checkTxOpen(ctx context.Context, tx *sql.Tx, c *Call, state string) error {
	inside, err := p.cfg.Dialect.txOpen(ctx, tx, p.table, c, state)
	switch {
	case errors.Is(err, sql.ErrTxDone), err == nil && !inside:
		return errTxEndedEarly
	case err != nil:
		return fmt.Errorf("check the local transaction: %w", err)
	}
	return nil
}

func sqliteTxOpen(ctx context.Context, tx *sql.Tx, table string, c *Call, state string) (inside bool, err error) {
	err = tx.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM `+table+` WHERE txn = ? AND branch = ? AND state = ?)`,
		c.Transaction, c.Branch, state).Scan(&inside)
	return inside, err
}

// refusalReason returns why a prepare's error is a no vote, or "" if it is not. A local transaction that
// ended prematurely counts as a no, because it would most likely do so on every attempt.
func (p *Participant) refusalReason(err error) string {
	if errors.Is(err, errTxEndedEarly) {
		return errTxEndedEarly.Error()
	}
	return p.cfg.Dialect.refusalReason(err)
}

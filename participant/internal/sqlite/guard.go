package sqlite

import (
	"database/sql"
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
// In addition, before it commits, the participant checks that the outcome row that it wrote first still
// exists. The service may have ended the transaction with a statement of its own and begun another.

// guards holds the guard of each driver connection. It is global because a connection has only one
// hook, and several participants may share a database.
var guards struct {
	mu sync.Mutex
	by map[any]*Guard
}

// Guard blocks commits on one connection. It has no effect if the driver has no commit hook.
type Guard struct {
	armed   atomic.Bool // commits are blocked
	tripped atomic.Bool // a commit was attempted since the guard was armed
}

// rejectsCommit is the commit hook. It reports whether to reject the commit.
func (g *Guard) rejectsCommit() bool {
	if g.armed.Load() {
		g.tripped.Store(true)
		return true
	}
	return false
}

// maxGuards bounds guards, which may hold entries for closed connections.
const maxGuards = 1024

// HasTripped reports whether the guard has rejected a commit since it was armed. g may be nil.
func (g *Guard) HasTripped() bool { return g != nil && g.tripped.Load() }

// Disarm allows commits again. g may be nil.
func (g *Guard) Disarm() {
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

// Arm blocks commits on conn until Disarm is called.
func Arm(conn *sql.Conn) (*Guard, error) {
	var of *Guard
	err := conn.Raw(func(raw any) error {
		if !reflect.ValueOf(raw).Comparable() {
			of = &Guard{}
			return nil
		}
		guards.mu.Lock()
		defer guards.mu.Unlock()
		of = guards.by[raw]
		if of != nil {
			return nil
		}
		if guards.by == nil || len(guards.by) >= maxGuards {
			guards.by = make(map[any]*Guard) // guards in use are recreated on demand
		}
		of = &Guard{}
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

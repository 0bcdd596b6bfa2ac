package participant

import (
	"cmp"
	"context"
	"database/sql"
	"sync"
	"time"
)

// The application's own queries can fill a bounded pool while they wait for the rows of a prepared branch. The calls that
// its transaction needs in order to end then open a connection beyond the pool's limit. database/sql cannot clone a pool,
// and a connection held in reserve would be lost to those queries at the first restart of the database.
//
// Raising MaxOpenConns wakes no waiter, so the next caller gets the new connection. Once the limit is restored, the pool
// closes the first connection that is returned to it.

const (
	// overflowAfter is how long a call waits for a full pool, which is usually just busy.
	overflowAfter = 50 * time.Millisecond
	// initialDialTimeout bounds an attempt that should not have to wait, but may lose the last connection to another
	// caller. It doubles with each attempt, because the server may be slow to connect to.
	initialDialTimeout = time.Second
	// raiseFor is long enough to claim a connection, which counts before it is open. It is short because a connection
	// that is returned meanwhile goes to a waiting query instead of being closed.
	raiseFor = time.Millisecond
	// maxExcess bounds what such queries can add to the pool. Beyond it, only finishLane gets an extra connection.
	maxExcess = 8
)

// lane is a kind of call that has one extra connection. Each kind may wait for the next, so they cannot share it.
type lane int

const (
	executeLane lane = iota
	workLane         // prepare, do and undo
	finishLane       // commit, rollback, status and the listing
	lanes
)

// laneKey is the context key of a call's lane.
type laneKey struct{ db *sql.DB }

// mayOverflow lets a call of the given phase use an extra connection.
func (p *Participant) mayOverflow(ctx context.Context, phase Phase) context.Context {
	if p.cfg.Dialect.singleWriter || p.cfg.PoolSize > 0 {
		return ctx
	}
	var l lane
	switch phase {
	case PhaseExecute:
		l = executeLane
	case PhasePrepare, PhaseDo, PhaseUndo:
		l = workLane
	default:
		l = finishLane
	}
	return context.WithValue(ctx, laneKey{p.cfg.DB}, l)
}

// overflow is the state of a pool that has extra connections.
type overflow struct {
	taken [lanes]bool
	limit int // the application's limit while it is raised, and otherwise 0
}

// overflows is global, because several participants may share a pool.
var overflows = struct {
	mu sync.Mutex
	of map[*sql.DB]*overflow
}{of: map[*sql.DB]*overflow{}}

// maxOpenConns returns the limit that the application has set.
func maxOpenConns(db *sql.DB) int {
	overflows.mu.Lock()
	defer overflows.mu.Unlock()
	if o := overflows.of[db]; o != nil && o.limit != 0 {
		return o.limit
	}
	return db.Stats().MaxOpenConnections
}

// acquireConn takes a connection of db. Unless it fails, the caller must close the connection and then call done.
func acquireConn(ctx context.Context, db *sql.DB) (conn *sql.Conn, done func(), err error) {
	l, ok := ctx.Value(laneKey{db}).(lane)
	if !ok || maxOpenConns(db) == 0 {
		conn, err = db.Conn(ctx)
		return conn, func() {}, err
	}
	for patience, dial := overflowAfter, initialDialTimeout; ; {
		wait := patience
		if !isFull(db.Stats()) {
			wait, dial = dial, min(2*dial, maxJobTime)
		}
		conn, timedOut, err := connWithin(ctx, db, wait)
		if !timedOut || ctx.Err() != nil {
			return conn, func() {}, err
		}
		if restore, done := raiseLimit(db, l); restore != nil {
			time.AfterFunc(raiseFor, restore)
			conn, _, err = connWithin(ctx, db, dial)
			restore()
			if err == nil {
				return conn, done, nil
			}
			done() // the server may have no room for it, so keep waiting for the pool
			patience, dial = min(2*patience, time.Second), min(2*dial, maxJobTime)
		}
	}
}

func isFull(pool sql.DBStats) bool {
	return pool.MaxOpenConnections > 0 && pool.InUse >= pool.MaxOpenConnections
}

func connWithin(ctx context.Context, db *sql.DB, timeout time.Duration) (conn *sql.Conn, timedOut bool, err error) {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	conn, err = db.Conn(ctx)
	return conn, err != nil && !time.Now().Before(deadline), err
}

// raiseLimit makes room for one more connection until restore is called, and takes the lane until done is. It returns
// nils if the pool is not full, or if the lane must wait.
func raiseLimit(db *sql.DB, l lane) (restore, done func()) {
	overflows.mu.Lock()
	defer overflows.mu.Unlock()
	pool, o := db.Stats(), cmp.Or(overflows.of[db], &overflow{})
	if !isFull(pool) || o.taken[l] || o.limit != 0 || l != finishLane && pool.OpenConnections >= pool.MaxOpenConnections+maxExcess {
		return nil, nil
	}
	overflows.of[db], o.taken[l], o.limit = o, true, pool.MaxOpenConnections
	raised := pool.OpenConnections + 1 // the pool may be above its limit already
	db.SetMaxOpenConns(raised)
	restore = sync.OnceFunc(func() {
		overflows.mu.Lock()
		defer overflows.mu.Unlock()
		if db.Stats().MaxOpenConnections == raised { // otherwise the application has resized the pool
			db.SetMaxOpenConns(o.limit)
		}
		o.limit = 0
	})
	return restore, sync.OnceFunc(func() {
		overflows.mu.Lock()
		defer overflows.mu.Unlock()
		if o.taken[l] = false; *o == (overflow{}) {
			delete(overflows.of, db)
		}
	})
}

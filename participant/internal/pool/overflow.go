package pool

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"time"
)

// The application's own queries can fill a bounded pool while they wait for the rows of a prepared branch. The branch's
// transaction cannot end without further calls, and those calls need connections too. Such a call therefore opens a
// connection beyond the pool's limit.
//
// Two simpler designs do not work. database/sql cannot clone a pool. And a connection kept in reserve would break at
// the first restart of the database, after which the waiting queries would take its place in the pool.
//
// Raising MaxOpenConns wakes no waiting query, so the next caller gets the new connection. Once the limit is restored,
// the pool closes the first connection that is returned to it.

const (
	// overflowAfter is how long a call waits for a full pool before it opens an extra connection. A full pool is
	// usually just busy.
	overflowAfter = 50 * time.Millisecond
	// initialDialTimeout bounds an attempt to get a connection while the pool has room. Such an attempt should not have
	// to wait, but another caller may take the last connection first. The timeout doubles with each attempt, because
	// connecting to the server may be slow.
	initialDialTimeout = time.Second
	maxDialTimeout     = time.Hour
	// raiseFor is how long the pool's limit stays raised. That is long enough to claim a connection, because the pool
	// counts a connection before it is open. The time must be short: a connection that is returned while the limit is
	// raised goes to a waiting query instead of being closed.
	raiseFor = time.Millisecond
	// maxExcess bounds how far waiting queries can keep the pool above its limit in that way. Beyond maxExcess, only
	// FinishLane and WatchLane get an extra connection.
	maxExcess = 8
)

// Lane is a kind of call. Each lane has one extra connection. The lanes cannot share that connection, because a call in
// one lane may wait for a call in a later lane.
type Lane int

const (
	ExecuteLane Lane = iota
	WorkLane         // prepare, do and undo
	FinishLane       // commit, rollback, status and the listing
	WatchLane        // the checks that end the lock waits of all other lanes
	lanes
)

// laneKey is the context key of a call's lane.
type laneKey struct{ db *sql.DB }

// WithLane lets Acquire use the lane's extra connection of db.
func WithLane(ctx context.Context, db *sql.DB, l Lane) context.Context {
	return context.WithValue(ctx, laneKey{db}, l)
}

// overflow is the state of a pool that has extra connections.
type overflow struct {
	taken [lanes]bool
	limit int // while the pool's limit is raised, the limit that the application set; otherwise 0
}

// overflows is global, because several participants may share a pool.
var overflows = struct {
	mu sync.Mutex
	of map[*sql.DB]*overflow
}{of: map[*sql.DB]*overflow{}}

// MaxOpenConns returns the limit that the application has set.
func MaxOpenConns(db *sql.DB) int {
	overflows.mu.Lock()
	defer overflows.mu.Unlock()
	if o := overflows.of[db]; o != nil && o.limit != 0 {
		return o.limit
	}
	return db.Stats().MaxOpenConnections
}

// Acquire takes a connection of db. Unless it fails, the caller must close the connection and then call done.
func Acquire(ctx context.Context, db *sql.DB) (conn *sql.Conn, done func(), err error) {
	l, ok := ctx.Value(laneKey{db}).(Lane)
	if !ok || MaxOpenConns(db) == 0 {
		conn, err = db.Conn(ctx)
		return conn, func() {}, err
	}
	for patience, dial := overflowAfter, initialDialTimeout; ; {
		wait := patience
		if !isFull(db.Stats()) {
			wait, dial = dial, min(2*dial, maxDialTimeout)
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
			done() // the server may have no room for an extra connection, so keep waiting for the pool
			patience, dial = min(2*patience, time.Second), min(2*dial, maxDialTimeout)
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

// raiseLimit makes room in the pool for one more connection, until restore is called. It also occupies the lane, until
// done is called. Both results are nil if the pool is not full, or if the lane must wait.
func raiseLimit(db *sql.DB, l Lane) (restore, done func()) {
	overflows.mu.Lock()
	defer overflows.mu.Unlock()
	pool, o := db.Stats(), cmp.Or(overflows.of[db], &overflow{})
	if !isFull(pool) || o.taken[l] || o.limit != 0 || l < FinishLane && pool.OpenConnections >= pool.MaxOpenConnections+maxExcess {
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
		o.taken[l] = false
		if *o == (overflow{}) {
			delete(overflows.of, db)
		}
	})
}

// Discard closes conn instead of returning it to the pool. No transaction of database/sql may be open on it.
func Discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // Raw just returns that error
}

// Package poollimit limits the Go client's demand for the application's database connections. ConnectOwn admits own
// branches, and ReserveLimits admits calls of ReserveFirst.
package poollimit

import (
	"context"
	"database/sql"
	"sync"
)

// The coordinator cannot see a wait for a connection, so it cannot resolve a deadlock that includes one. A branch that
// is its transaction's first step therefore takes its connection before its keys. A branch in a later step may belong
// to a transaction that already holds keys. Such a branch waits for its own keys without a connection, and can then
// use an extra slot that first steps cannot take. A pool of three or more also keeps a connection for queries and
// participants.

// spareConns is the number of connections that first steps leave free, if the pool has more connections than that.
const spareConns = 2

// poolShare is the part of a bounded pool that own branches may use.
type poolShare struct {
	slots chan struct{} // a semaphore
	extra chan struct{} // a semaphore for transactions that may hold keys, taken from the spare connections
	users int           // branches that hold a slot or wait for one; guarded by poolShares.mu
}

// poolShares has the shares that are in use. It is global, because several clients may use one pool.
var poolShares = struct {
	mu sync.Mutex
	of map[*sql.DB]*poolShare
}{of: map[*sql.DB]*poolShare{}}

// ConnectOwn waits for an own branch's connection.
func ConnectOwn(ctx context.Context, db *sql.DB, mayHoldKeys bool) (conn *sql.Conn, release func(), err error) {
	releaseSlot, err := takeOwnSlot(ctx, db, mayHoldKeys)
	if err != nil {
		return nil, nil, err
	}
	if conn, err = db.Conn(ctx); err != nil {
		releaseSlot()
		return nil, nil, err
	}
	return conn, func() { _ = conn.Close(); releaseSlot() }, nil
}

// takeOwnSlot waits until an own branch may take a connection of db.
func takeOwnSlot(ctx context.Context, db *sql.DB, mayHoldKeys bool) (release func(), err error) {
	conns := db.Stats().MaxOpenConnections
	if conns == 0 {
		return func() {}, nil
	}
	poolShares.mu.Lock()
	share := poolShares.of[db]
	if share == nil {
		spare := min(spareConns, conns-1)
		share = &poolShare{slots: make(chan struct{}, conns-spare)}
		if spare > 0 {
			share.extra = make(chan struct{}, 1)
		}
		poolShares.of[db] = share
	}
	share.users++
	poolShares.mu.Unlock()
	leave := func() {
		poolShares.mu.Lock()
		defer poolShares.mu.Unlock()
		share.users--
		if share.users == 0 {
			delete(poolShares.of, db)
		}
	}
	var extra chan struct{}
	if mayHoldKeys {
		extra = share.extra
	}
	select { // keep the extra slot free if possible
	case share.slots <- struct{}{}:
		return func() { <-share.slots; leave() }, nil
	default:
	}
	select {
	case share.slots <- struct{}{}:
		return func() { <-share.slots; leave() }, nil
	case extra <- struct{}{}:
		return func() { <-extra; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}

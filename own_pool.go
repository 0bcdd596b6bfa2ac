package assent

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"sync"
	"time"
)

// The coordinator cannot see a wait for a connection, so it cannot resolve a deadlock that includes one. A branch that
// is its transaction's first step therefore takes its connection before its keys. A branch in a later step may belong
// to a transaction that already holds keys. Such a branch waits for its own keys without a connection, and can then
// use an extra slot that first steps cannot take. A pool of three or more also keeps a connection for queries and
// participants.

const (
	// spareConns is the number of connections that first steps leave free, if the pool has more connections than that.
	spareConns = 2
	// watchInterval is how often a transaction is looked up while its function runs or waits for a connection.
	watchInterval = time.Second
)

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

// takeSlot waits until an own branch may take a connection of db.
func takeSlot(ctx context.Context, db *sql.DB, mayHoldKeys bool) (release func(), err error) {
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

// connect waits for an own branch's connection for as long as the transaction is active; see Config.PoolTimeouts.
func (tx *Tx) connect(ctx context.Context, db *sql.DB, mayHoldKeys bool) (conn *sql.Conn, release func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if tx.c.poolTimeouts {
		tx.poolWaits.Add(1)
		defer tx.poolWaits.Add(-1)
	} else {
		defer time.AfterFunc(watchInterval, func() {
			tx.watch(ctx)
			cancel()
		}).Stop()
	}
	releaseSlot, err := takeSlot(ctx, db, mayHoldKeys)
	if err == nil {
		if conn, err = db.Conn(ctx); err == nil {
			return conn, func() { _ = conn.Close(); releaseSlot() }, nil
		}
		releaseSlot()
	}
	return nil, nil, fmt.Errorf("wait for a connection: %w", cmp.Or(tx.err(), err))
}

// watch returns when ctx ends, or once it has recorded that the transaction is no longer active.
func (tx *Tx) watch(ctx context.Context) {
	for {
		// Another identity gets NOT_OWNER until the transaction has aborted.
		switch t, err := tx.c.Get(ctx, tx.id); {
		case forgotten(err):
			tx.end(err)
		case err == nil && t.Aborted():
			tx.end(tx.abortIn(t))
		case err == nil && t.State != "active":
			tx.end(fmt.Errorf("transaction %s accepts no more steps: it is %q", tx.id, t.State))
		}
		if tx.err() != nil || !sleep(ctx, watchInterval) {
			return
		}
	}
}

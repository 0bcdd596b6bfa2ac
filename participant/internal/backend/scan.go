package backend

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"time"

	"github.com/assent-tx/assent/participant/internal/store"
)

// Assent's tables fill and empty within minutes, so their statistics are often wrong. A statement that reads a range must
// still use its index, and stop at its limit.

// preferIndexes makes the plans of the following statements in tx independent of statistics.
func (b *Backend) preferIndexes(ctx context.Context, tx *sql.Tx) error {
	return exec(ctx, tx, "configure the planner", b.Dialect.PreferIndexes)
}

// scan calls read to run range queries on the primary. It takes no lock that a call could wait for.
func (b *Backend) scan(ctx context.Context, read func(store.Querier) error) error {
	if b.Dialect.PreferIndexes == "" {
		return b.DB.OnPrimary(ctx, func(conn *sql.Conn) error { return read(conn) })
	}
	return b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
		var standby bool
		if err := tx.QueryRowContext(ctx, b.Dialect.Standby).Scan(&standby); err != nil {
			return false, fmt.Errorf("check whether the server is a standby: %w", err)
		}
		if standby {
			return false, b.Dialect.ErrStandby
		}
		if err := b.preferIndexes(ctx, tx); err != nil {
			return false, err
		}
		return false, read(tx)
	})
}

const indexRetryInterval = time.Hour

// indexBuild runs Dialect.LateIndex.Build in the background, one attempt at a time.
type indexBuild struct {
	mu        sync.Mutex
	stop      context.CancelFunc // nil unless an attempt is running
	notBefore time.Time
	closed    bool
	running   sync.WaitGroup
}

// indexIfNeeded starts to build the index of prepared rows once the table is too large to be read whole.
func (b *Backend) indexIfNeeded(ctx context.Context, q store.Querier, mayLock bool) {
	index := b.Dialect.LateIndex
	var needed bool
	if index == nil || q.QueryRowContext(ctx, index.Needed, mayLock).Scan(&needed) != nil { // the next sweep looks again
		return
	}
	build := &b.indexBuild
	build.mu.Lock()
	defer build.mu.Unlock()
	if !needed || build.closed || build.stop != nil || time.Now().Before(build.notBefore) {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	build.stop = stop
	build.running.Go(func() {
		defer stop()
		err := index.Build(ctx, b.Pool, b.PoolSize)
		build.mu.Lock()
		defer build.mu.Unlock()
		build.stop = nil
		if err != nil && ctx.Err() == nil {
			build.notBefore = time.Now().Add(indexRetryInterval)
			b.Log.Warn("sweeps read all of assent_outcome, because an index could not be built: have the table's owner run this statement",
				"statement", index.Statement, "error", err)
		}
	})
}

// StopIndexing abandons the build of an index. The next process starts it again.
func (b *Backend) StopIndexing() {
	build := &b.indexBuild
	build.mu.Lock()
	build.closed = true
	if build.stop != nil {
		build.stop()
	}
	build.mu.Unlock()
	build.running.Wait()
}

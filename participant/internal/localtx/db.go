package localtx

import (
	"context"
	"database/sql"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/participant/internal/store"
)

// DB runs local transactions and queries on a pool. It is safe for concurrent use.
type DB struct {
	Dialect store.Dialect
	Begin   BeginFunc // if set, takes the place of BeginTx
	Guards  string    // if set, expressions that each transaction selects together with Dialect.LimitIdle

	// Commit commits a transaction that no BeginFunc has begun. A driver may replace it.
	Commit func(*sql.Tx) error

	pool    *sql.DB
	minIdle time.Duration
	writer  chan struct{} // semaphore for this process's single write transaction; nil if not needed
	waiting *atomic.Int64 // number of calls waiting for writer
}

// New returns a DB for the pool. A transaction may be idle for at least minIdle, or without limit if that is 0.
func New(pool *sql.DB, dialect store.Dialect, minIdle time.Duration) *DB {
	db := &DB{Dialect: dialect, Commit: (*sql.Tx).Commit, pool: pool, minIdle: minIdle, waiting: new(atomic.Int64)}
	if dialect.SingleWriter {
		db.writer = make(chan struct{}, 1)
	}
	return db
}

// WithDialect returns a copy for another dialect of the same database. The two share the single writer.
func (db *DB) WithDialect(dialect store.Dialect) *DB {
	other := *db
	other.Dialect = dialect
	return &other
}

// CreateTables runs the statements of a schema.
func (db *DB) CreateTables(ctx context.Context, schema []string) error {
	policy := Policy{Options: db.Dialect.Options(sql.LevelReadCommitted), MaxAttempts: maxSchemaAttempts}
	return db.Transact(ctx, policy, func(tx *sql.Tx) (bool, error) {
		for _, statement := range schema {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return false, err
			}
		}
		return true, nil
	})
}

// takeWriter waits until the caller may run a write transaction, if the database allows only one at a time.
func (db *DB) takeWriter(ctx context.Context) (release func(), err error) {
	if db.writer != nil {
		db.waiting.Add(1)
		defer db.waiting.Add(-1)
	}
	return db.takeWriterInBackground(ctx)
}

// takeWriterInBackground is like takeWriter, but does not cause open branches to be suspended.
func (db *DB) takeWriterInBackground(ctx context.Context) (release func(), err error) {
	if db.writer == nil {
		return func() {}, nil
	}
	select {
	case db.writer <- struct{}{}:
		return func() { <-db.writer }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// HasWaitingWriters reports whether a call is waiting in takeWriter.
func (db *DB) HasWaitingWriters() bool { return db.waiting.Load() > 0 }

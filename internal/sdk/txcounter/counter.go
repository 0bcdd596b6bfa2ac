// Package txcounter counts the calls of Add inside the application's database transaction, so that a rollback to a
// savepoint lowers the count. docs/internals/savepoints.md explains how.
package txcounter

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
)

// Counter is a number that is part of a local transaction. A method fails if Begin has been undone.
type Counter interface {
	Begin(context.Context) error
	// Increment and End return the number that they have found.
	Increment(context.Context) (int, error)
	End(context.Context) (int, error)
}

// Tx runs statements in the local transaction.
type Tx struct {
	Exec  func(context.Context, string) error
	Query func(context.Context, string) (string, error)
}

// New returns a counter for PostgreSQL, or else for MySQL.
func New(local Tx, onPostgreSQL bool) Counter {
	if onPostgreSQL {
		return postgresCounter{local: local, zero: (1 + rand.Int64N(math.MaxInt32)) << 32}
	}
	return mysqlCounter{local}
}

// ErrLost means that the application has erased the count.
var ErrLost = errors.New("cannot tell which added operations have survived: do not commit, roll back or RESET ALL inside RunLocal")

// maxCounterLocks bounds the locks of one transaction, because all sessions share the server's lock table.
const maxCounterLocks = 128

// These queries never vary, because pgx prepares and caches each text.
var (
	counterValue     = `nullif(current_setting('assent.added', true), '')::bigint`
	readCounter      = `SELECT coalesce(` + counterValue + `, 0)::text`
	incrementCounter = fmt.Sprintf(`SELECT coalesce(value - 1, 0)::text FROM (SELECT %s + 1 AS value OFFSET 0) AS counter,
		set_config('assent.added', value::text, true),
		pg_try_advisory_xact_lock_shared(least(value, (value >> 32 << 32) + %d))`, counterValue, maxCounterLocks)
)

// postgresCounter keeps the count in a transaction-local setting, as an offset from the field zero. RESET ALL erases
// the setting, so each value also takes an advisory lock, from which restore can recover the count.
type postgresCounter struct {
	local Tx
	zero  int64 // random, because a test's transaction can outlast many counters
}

// Begin runs no query, which SET TRANSACTION would have to precede.
func (c postgresCounter) Begin(ctx context.Context) error { return c.set(ctx, 0) }

func (c postgresCounter) Increment(ctx context.Context) (int, error) {
	return c.count(ctx, incrementCounter)
}

func (c postgresCounter) End(ctx context.Context) (int, error) { return c.count(ctx, readCounter) }

func (c postgresCounter) set(ctx context.Context, count int64) error {
	return c.local.Exec(ctx, fmt.Sprintf(`SET LOCAL assent.added = %d`, c.zero+count))
}

func (c postgresCounter) count(ctx context.Context, query string) (int, error) {
	value, err := queryNumber(ctx, c.local, query)
	if err == nil && value == 0 {
		if err := c.restore(ctx); err != nil {
			return 0, err
		}
		value, err = queryNumber(ctx, c.local, query)
	}
	if err == nil && value>>32 != c.zero>>32 {
		return 0, ErrLost
	}
	return int(value - c.zero), err
}

// restore sets an erased counter from its locks. If there are none, a rollback may have undone Begin.
func (c postgresCounter) restore(ctx context.Context) error {
	count, err := queryNumber(ctx, c.local, fmt.Sprintf(`SELECT coalesce(max(objid::bigint), 0)::text FROM pg_locks
		WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND classid = %d AND objsubid = 1`, c.zero>>32))
	if err != nil {
		return err
	}
	if count == 0 || count == maxCounterLocks {
		return ErrLost
	}
	return c.set(ctx, count)
}

// mysqlCounter keeps the count in a temporary table, because MySQL's variables ignore rollbacks.
type mysqlCounter struct{ local Tx }

func (c mysqlCounter) Begin(ctx context.Context) error {
	const create = `CREATE TEMPORARY TABLE IF NOT EXISTS assent_added (id INT PRIMARY KEY, n INT NOT NULL) /*! ENGINE = InnoDB */`
	if err := c.local.Exec(ctx, create); err != nil {
		return err
	}
	return c.local.Exec(ctx, `REPLACE INTO assent_added VALUES (1, 0)`)
}

func (c mysqlCounter) Increment(ctx context.Context) (int, error) {
	return c.countBefore(ctx, `UPDATE assent_added SET n = n + 1 WHERE id = 1`)
}

// End leaves the table empty, because it outlasts the transaction.
func (c mysqlCounter) End(ctx context.Context) (int, error) {
	return c.countBefore(ctx, `DELETE FROM assent_added WHERE id = 1`)
}

func (c mysqlCounter) countBefore(ctx context.Context, statement string) (int, error) {
	count, err := queryNumber(ctx, c.local, `SELECT coalesce(max(n), -1) FROM assent_added`)
	if err != nil {
		return 0, err
	}
	return int(count), c.local.Exec(ctx, statement)
}

func queryNumber(ctx context.Context, local Tx, query string) (int64, error) {
	text, err := local.Query(ctx, query)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(text, 10, 64)
}

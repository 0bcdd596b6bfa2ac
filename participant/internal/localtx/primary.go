package localtx

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/participant/internal/pool"
)

// After a failover, the pool may hold or open connections to a standby. A standby shows neither prepared
// transactions nor changes that it has not replayed yet, so finding nothing there proves nothing.

// OnServer runs f on one connection, and retries on another if the connection was already broken. A
// server restart leaves the pool full of broken connections, and database/sql does not skip them for a
// caller that holds a *sql.Conn.
func (db *DB) OnServer(ctx context.Context, f func(*sql.Conn) error) error {
	for others := db.pool.Stats().Idle + 1; ; others-- {
		err := db.onOneServer(ctx, f)
		if !errors.Is(err, driver.ErrBadConn) || others <= 0 {
			return err
		}
	}
}

// onOneServer runs f on one connection, and discards the connection if its server is read-only. The next
// connection may reach the primary.
func (db *DB) onOneServer(ctx context.Context, f func(*sql.Conn) error) error {
	conn, done, err := pool.Acquire(ctx, db.pool)
	if err != nil {
		return err
	}
	defer done()
	defer conn.Close()
	err = f(conn)
	if err != nil && db.Dialect.Standby != "" && db.Dialect.IsStandby(err) {
		pool.Discard(conn)
		if !errors.Is(err, db.Dialect.ErrStandby) {
			err = fmt.Errorf("%w: %w", db.Dialect.ErrStandby, err)
		}
	}
	return err
}

// Execute runs a statement outside of any transaction.
func (db *DB) Execute(ctx context.Context, statement string) error {
	return db.OnServer(ctx, func(conn *sql.Conn) error {
		_, err := conn.ExecContext(ctx, statement)
		return err
	})
}

// OnPrimary is like OnServer, for reads. It fails if the server is a standby.
func (db *DB) OnPrimary(ctx context.Context, f func(*sql.Conn) error) error {
	return db.OnServer(ctx, func(conn *sql.Conn) error {
		if db.Dialect.Standby == "" {
			return f(conn)
		}
		var standby bool
		if err := conn.QueryRowContext(ctx, db.Dialect.Standby).Scan(&standby); err != nil {
			return fmt.Errorf("check whether the server is a standby: %w", err)
		}
		if standby {
			return db.Dialect.ErrStandby
		}
		return f(conn)
	})
}

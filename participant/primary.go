package participant

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
)

// After a failover, the pool may hold or open connections to a standby. A standby shows neither prepared
// transactions nor changes that it has not replayed yet, so finding nothing there proves nothing.

// errStandby is returned instead of data read from a standby. Its SQLSTATE is the one that a write to a
// standby gets.
var errStandby error = standbyError{}

type standbyError struct{}

func (standbyError) Error() string {
	return "the PostgreSQL server is a standby and accepts no writes: connect to the primary (with several hosts in the DSN, add target_session_attrs=read-write)"
}

func (standbyError) SQLState() string { return readOnlyTransaction }

// onServer runs f on one connection, and retries on another if the connection was already broken. A
// server restart leaves the pool full of broken connections, and database/sql does not skip them for a
// caller that holds a *sql.Conn.
func (p *Participant) onServer(ctx context.Context, f func(*sql.Conn) error) error {
	for others := p.cfg.DB.Stats().Idle + 1; ; others-- {
		err := p.onOneServer(ctx, f)
		if !errors.Is(err, driver.ErrBadConn) || others <= 0 {
			return err
		}
	}
}

// onOneServer runs f on one connection, and discards the connection if its server is read-only. The next
// connection may reach the primary.
func (p *Participant) onOneServer(ctx context.Context, f func(*sql.Conn) error) error {
	conn, done, err := acquireConn(ctx, p.cfg.DB)
	if err != nil {
		return err
	}
	defer done()
	defer conn.Close()
	err = f(conn)
	if errors.Is(err, errMySQLReadOnly) {
		discard(conn)
	} else if sqlState(err) == readOnlyTransaction {
		discard(conn)
		if !errors.Is(err, errStandby) {
			err = fmt.Errorf("%w: %w", errStandby, err)
		}
	}
	return err
}

// execute runs a statement outside of any transaction.
func (p *Participant) execute(ctx context.Context, statement string) error {
	return p.onServer(ctx, func(conn *sql.Conn) error {
		_, err := conn.ExecContext(ctx, statement)
		return err
	})
}

// onPrimary is like onServer, for reads. It fails if the server is a standby.
func (p *Participant) onPrimary(ctx context.Context, f func(*sql.Conn) error) error {
	return p.onServer(ctx, func(conn *sql.Conn) error {
		if p.cfg.Dialect.standby == "" {
			return f(conn)
		}
		var standby bool
		if err := conn.QueryRowContext(ctx, p.cfg.Dialect.standby).Scan(&standby); err != nil {
			return fmt.Errorf("check whether the server is a standby: %w", err)
		}
		switch {
		case standby && p.mysql != nil:
			return errMySQLReadOnly
		case standby:
			return errStandby
		}
		return f(conn)
	})
}

// discard closes conn instead of returning it to the pool. No transaction of database/sql may be open on it.
func discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // Raw just returns that error
}

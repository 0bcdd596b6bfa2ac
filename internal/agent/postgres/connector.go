package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// The types in this file adapt the driver of database/sql in two ways. They respect a connection's queue; see queue.go. And
// only a commit or a rollback releases a *sql.Tx, even if PREPARE TRANSACTION has already ended its transaction. They spare that
// rollback its round trip.

// openDB is like stdlib.OpenDBFromPool.
func openDB(pool *pgxpool.Pool) *sql.DB {
	db := sql.OpenDB(connector{stdlib.GetPoolConnector(pool)})
	db.SetMaxIdleConns(0) // the pool keeps the idle connections
	return db
}

type connector struct{ driver.Connector }

func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return driverConn{conn.(*stdlib.Conn)}, nil //nolint:forcetypeassert // the connector of stdlib returns no other type
}

type driverConn struct{ *stdlib.Conn }

func (c driverConn) pg() *pgconn.PgConn { return c.Conn.Conn().PgConn() }

func (c driverConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if !isSession(args) {
		if err := flush(ctx, c.pg()); err != nil {
			return nil, err
		}
	}
	return c.Conn.ExecContext(ctx, query, args)
}

func (c driverConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := flush(ctx, c.pg()); err != nil {
		return nil, err
	}
	return c.Conn.QueryContext(ctx, query, args)
}

func (c driverConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if c.pg().IsClosed() {
		return nil, driver.ErrBadConn
	}
	level := sql.IsolationLevel(options.Isolation)
	if agentlink.QueuesBegin(ctx) && level != sql.LevelDefault && !options.ReadOnly {
		stateOf(c.pg()).queue.addTexts("BEGIN ISOLATION LEVEL " + level.String())
		return driverTx{queuedTx{ctx, c.pg()}, ctx, c.pg()}, nil
	}
	tx, err := c.Conn.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	return driverTx{tx, ctx, c.pg()}, nil
}

// driverTx leaves the queue empty when its transaction ends.
type driverTx struct {
	driver.Tx
	ctx context.Context //nolint:containedctx // the methods of driver.Tx take none
	pg  *pgconn.PgConn
}

func (tx driverTx) Commit() error {
	if err := flush(tx.ctx, tx.pg); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Tx.Commit()
}

func (tx driverTx) Rollback() error {
	stateOf(tx.pg).queue = commandQueue{}
	if tx.pg.TxStatus() == 'I' { // the server has reported that the session is in no transaction
		return nil
	}
	return tx.Tx.Rollback()
}

// queuedTx ends a transaction that pgx has not begun. If that fails, the pool discards a session that is still in the transaction.
type queuedTx struct {
	ctx context.Context //nolint:containedctx // as in driverTx
	pg  *pgconn.PgConn
}

func (tx queuedTx) Commit() error {
	tag, err := tx.pg.ExecParams(tx.ctx, "COMMIT", nil, nil, nil, nil).Close()
	if err == nil && tag.String() != "COMMIT" {
		return pgx.ErrTxCommitRollback
	}
	return err
}

func (tx queuedTx) Rollback() error { return tx.pg.Exec(tx.ctx, "ROLLBACK").Close() }

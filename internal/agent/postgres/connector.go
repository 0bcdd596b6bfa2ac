package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
)

// Only a commit or a rollback releases a *sql.Tx, even if PREPARE TRANSACTION has already ended its transaction. The types
// in this file spare that rollback its round trip.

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

func (c driverConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	tx, err := c.Conn.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	return driverTx{tx, c.Conn.Conn().PgConn()}, nil
}

type driverTx struct {
	driver.Tx
	pg *pgconn.PgConn
}

func (tx driverTx) Rollback() error {
	if tx.pg.TxStatus() == 'I' { // the server has reported that the session is in no transaction
		return nil
	}
	return tx.Tx.Rollback()
}

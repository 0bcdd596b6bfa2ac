//go:build integration

package plaintx

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestPostgreSQL(t *testing.T) {
	t.Parallel()
	server := pgtest.Start(t)
	t.Run("sql", func(t *testing.T) {
		db := PostgreSQL(t, server, "sql")
		Run(t, db, SQL(openPgx(t, db.DSN), PgxKind))
	})
	t.Run("pgx", func(t *testing.T) {
		db := PostgreSQL(t, server, "pgx")
		config, err := pgxpool.ParseConfig(db.DSN)
		testkit.NoError(t, err)
		Run(t, db, nativePgx(t, config))
	})
	t.Run("a pool takes the tenant from the context", func(t *testing.T) { tenantFromContext(t, PostgreSQL(t, server, "context")) })
	t.Run("a request keeps its connection", func(t *testing.T) { keptConnection(t, PostgreSQL(t, server, "kept")) })
	t.Run("a level must be named", func(t *testing.T) { levelsOnPostgreSQL(t, PostgreSQL(t, server, "levels")) })
	t.Run("error handlers", func(t *testing.T) { errorHandlersOnPostgreSQL(t, PostgreSQL(t, server, "handlers")) })
}

func TestMySQL(t *testing.T) {
	t.Parallel()
	server := mysqltest.Start(t, mysqltest.Options{})
	name := server.Database(t)
	Run(t, MySQL(t, server.DSN(name), server.Open(t, name), server.MariaDB), SQL(openMySQL(t, server.DSN(name)), func(err error) string {
		if cause, ok := errors.AsType[*mysql.MySQLError](err); ok && cause.Number == 1062 {
			return DuplicateKey
		}
		return ""
	}))
	t.Run("a level must be named", func(t *testing.T) { levelsOnMySQL(t, server) })
	t.Run("error handlers", func(t *testing.T) {
		name := server.Database(t)
		db := MySQL(t, server.DSN(name), server.Open(t, name), server.MariaDB)
		errorHandlersOnMySQL(t, db, SQL(openMySQL(t, server.DSN(name)), func(error) string { return "" }))
	})
}

func openMySQL(t *testing.T, dsn string) *sql.DB {
	config := testkit.Must(mysql.ParseDSN(dsn))
	config.Logger = &mysql.NopLogger{} // programs break connections on purpose
	db := sql.OpenDB(assent.Connector(testkit.Must(mysql.NewConnector(config))))
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func openPgx(t *testing.T, dsn string) *sql.DB {
	db := sql.OpenDB(assent.Connector(stdlib.GetConnector(*testkit.Must(pgx.ParseConfig(dsn)))))
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// nativePgx uses a pgx.Tx for local commits. Branches and handlers get the same pool through database/sql.
func nativePgx(t *testing.T, config *pgxpool.Config) Library {
	config.MaxConns = 16
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	testkit.NoError(t, err)
	t.Cleanup(pool.Close)
	db := sql.OpenDB(assent.Connector(stdlib.GetPoolConnector(pool)))
	t.Cleanup(func() { _ = db.Close() })
	library := SQL(db, PgxKind)
	db.SetMaxIdleConns(0) // an idle connection belongs to pool
	library.Connections = func() (open, inUse int) {
		stats := pool.Stat()
		return int(stats.TotalConns()), int(stats.AcquiredConns())
	}
	library.Plain = func(ctx context.Context, f Func) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return f(ctx, pgxSession{tx}) })
	}
	library.Begin = func(ctx context.Context) (Session, assent.LocalTx, error) {
		tx, err := pool.Begin(ctx)
		if err != nil {
			return nil, assent.LocalTx{}, err
		}
		return pgxSession{tx}, assent.LocalPgx(Service, tx), nil
	}
	library.RunLocal = RunLocalWith(library.Begin)
	library.ReserveFirst = func(f Func) assent.LocalWork {
		return assent.WorkPgx(Service, pool, func(ctx context.Context, tx pgx.Tx, _ *assent.Transaction) error { return f(ctx, pgxSession{tx}) })
	}
	return library
}

type pgxSession struct{ tx pgx.Tx }

func (s pgxSession) Exec(ctx context.Context, statement string) error {
	_, err := s.tx.Exec(ctx, statement)
	return err
}

func (s pgxSession) Query(ctx context.Context, statement string) (value string, err error) {
	err = s.tx.QueryRow(ctx, statement, pgx.QueryResultFormats{pgx.TextFormatCode}).Scan(&value)
	return value, err
}

func (s pgxSession) Nested(ctx context.Context, f func(Session) error) error {
	return pgx.BeginFunc(ctx, s.tx, func(tx pgx.Tx) error { return f(pgxSession{tx}) })
}

package participant

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Dialect holds what differs between databases. Create one with SQLite, PostgreSQL,
// PostgreSQLPrepared, MySQL or MySQLPrepared.
type Dialect struct {
	name          string
	schema        []string
	singleWriter  bool // one write transaction at a time: queue in the process instead of polling for the lock
	mayEndTxEarly bool // the database may end a local transaction in the middle of the work; see guard.go
	commitGuard   bool // a cursor keeps the work from committing; see postgres_guard.go
	prepared      bool // branches are held by the database's own prepared transactions
	mysql         bool // local transactions need a mysqlServer
	inbox         inboxQueries

	queries       func(timeouts) queries
	options       func(level sql.IsolationLevel) *sql.TxOptions
	list          func(encoded []byte) any                     // converts a JSON list to a query argument; nil is NULL
	retryable     func(err error) bool                         // the transaction had no effect and may succeed if retried
	lockTimeout   func(err error) bool                         // a lock wait timed out
	refusalReason func(err error) (reason string)              // why a prepare's error is a no vote; empty if it is not
	limitIdle     func(limit time.Duration) string             // has the server end the transaction once it is idle for that long; optional
	probe         string                                       // run last before a commit; fails if that would roll back; optional
	standby       string                                       // queries whether the server is a standby; optional
	replicated    string                                       // waits until committed work is durable on the standbys; optional
	check         func(ctx context.Context, db *sql.DB) error  // rejects a configuration that could lose votes; optional
	advise        func(ctx context.Context, db *sql.DB) string // warns of a setting that works but is harmful; optional
	checkTables   func(ctx context.Context, db *sql.DB) error  // rejects a database because of its contents; optional

	// txOpen reports whether tx is still the transaction that wrote state to the branch's row in table.
	txOpen func(ctx context.Context, tx *sql.Tx, table string, c *Call, state string) (bool, error)
}

// timeouts are the timeouts of a local transaction that runs the service's work.
type timeouts struct {
	lock      time.Duration
	statement time.Duration // 0 keeps the session's setting
}

// SQLite returns the dialect for SQLite 3.35 or later, with any driver that accepts ? placeholders.
// A yes vote must survive a power loss, so New rejects a database that is not in WAL mode with
// synchronous FULL. With modernc.org/sqlite, use the DSN
//
//	file:ledger.db?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)
//
// Every local transaction begins with a write, so an ordinary deferred BEGIN takes the write lock
// before it reads, and never fails because of a stale snapshot.
//
// SQLite ends a transaction by itself on RAISE(ROLLBACK), ON CONFLICT ROLLBACK, an interrupted
// statement or a full disk. The service's later writes are then rejected, and the vote is no. This
// relies on the connection's commit hook, which this package takes over; modernc.org/sqlite and
// github.com/mattn/go-sqlite3 provide one. With any other driver, or a wrapped one, the vote is also
// no, but the later writes persist. In that case the service must return every statement's error.
func SQLite() Dialect {
	return Dialect{
		name:          "sqlite",
		singleWriter:  true,
		mayEndTxEarly: true,
		queries:       func(timeouts) queries { return plainQueries() },
		options:       func(sql.IsolationLevel) *sql.TxOptions { return nil }, // SQLite has only one isolation level
		list: func(encoded []byte) any {
			if encoded == nil {
				return nil
			}
			return string(encoded) // a blob would remain a blob in a TEXT column
		},
		retryable:     sqliteBusy,
		lockTimeout:   func(error) bool { return false },
		refusalReason: sqliteRefusalReason,
		txOpen:        sqliteTxOpen,
		inbox:         sqliteInbox,
		check:         checkSQLite,
		schema: []string{
			`CREATE TABLE IF NOT EXISTS assent_outcome (
				txn        TEXT    NOT NULL,
				branch     INTEGER NOT NULL,
				state      TEXT    NOT NULL CHECK (state IN ('prepared','committed','rolled_back','read_only','refused')),
				digest     TEXT    NOT NULL,
				op_count   INTEGER NOT NULL,
				one_phase  INTEGER NOT NULL,
				token      TEXT    NOT NULL,
				term       INTEGER NOT NULL,
				home       INTEGER NOT NULL,
				operations TEXT,
				results    TEXT,
				reason     TEXT,
				updated_ms INTEGER NOT NULL,
				PRIMARY KEY (txn, branch)
			)`,
			`CREATE TABLE IF NOT EXISTS assent_watermark (
				shards    INTEGER NOT NULL,
				shard     INTEGER NOT NULL,
				forgotten TEXT    NOT NULL,
				PRIMARY KEY (shards, shard)
			)`,
			`CREATE INDEX IF NOT EXISTS assent_outcome_prepared ON assent_outcome (txn, branch) WHERE state = 'prepared'`,
		},
	}
}

// sqliteBusy recognizes SQLITE_BUSY and SQLITE_LOCKED without importing a driver.
func sqliteBusy(err error) bool {
	var coded interface{ Code() int }
	if errors.As(err, &coded) {
		primary := coded.Code() & 0xff
		return primary == 5 || primary == 6
	}
	return err != nil && (strings.Contains(err.Error(), "database is locked") || strings.Contains(err.Error(), "database table is locked"))
}

// sqliteRefusalReason makes a violated DEFERRABLE INITIALLY DEFERRED foreign key, which is checked at commit,
// a no vote.
func sqliteRefusalReason(err error) string {
	var failed *commitError
	if errors.As(err, &failed) && strings.Contains(failed.Error(), "FOREIGN KEY constraint failed") { // SQLite's own message, the same in every driver
		return failed.Error()
	}
	return ""
}

func checkSQLite(ctx context.Context, db *sql.DB) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	var journal string
	var synchronous int
	if err := conn.QueryRowContext(ctx, "PRAGMA journal_mode").Scan(&journal); err != nil {
		return err
	}
	if err := conn.QueryRowContext(ctx, "PRAGMA synchronous").Scan(&synchronous); err != nil {
		return err
	}
	const fullSync = 2
	if !strings.EqualFold(journal, "wal") || synchronous < fullSync {
		return fmt.Errorf("SQLite has journal_mode=%s, synchronous=%d: a vote could be lost in a power failure; open it with journal_mode=WAL and synchronous=FULL (2)", journal, synchronous)
	}
	return nil
}

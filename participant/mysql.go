package participant

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
)

// MySQL returns the dialect for MySQL 8.4 or later and MariaDB 10.11 or later, for a service that
// reserves, confirms and cancels with a Handler. It needs the driver github.com/go-sql-driver/mysql, a DSN
// that names a database, and InnoDB tables: a write to any other table survives a rollback. New warns
// of such tables in the database. If it finds any, a Prepare that has written to one votes no, as does
// one that has read an Aria table.
//
// New rejects a server that could lose votes: one that is read-only, is a Galera node, or does not sync
// its logs at every commit. Replication is asynchronous or falls back to that, so a failover can lose
// votes and commits. The package logs an error when it finds the data on another server than before.
//
// Local transactions run at Config.Isolation, and are retried after a deadlock. A lock wait longer than
// Config.LockTimeout, rounded up to whole seconds, is not a vote: the call gets a 503 and is retried.
// On MySQL, Config.StatementTimeout applies only to SELECT. Bound other statements with their context:
// when that ends, the package kills the session on the server, where the statement would otherwise
// continue.
//
// The participant keeps one connection of Config.DB until Close, and the pool must allow at least four.
// It restores the session variables that it changes. The service must not change them, release the
// session's user-level locks, or run statements that commit implicitly, such as DDL and LOCK TABLES.
//
// These servers cannot reject a commit outside an XA transaction. If a Handler or an action commits, explicitly
// or implicitly, its work so far persists and counts as a success, even if it then returns an error.
func MySQL() Dialect {
	return Dialect{
		name:          "MySQL",
		mysql:         true,
		mayEndTxEarly: true, // a deadlock rolls back the whole transaction
		schema:        mysqlSchema,
		queries:       func(timeouts) queries { return mysqlQueries() },
		options:       func(level sql.IsolationLevel) *sql.TxOptions { return &sql.TxOptions{Isolation: level} },
		list:          bytesOrNull,
		retryable:     mysqlRetryable,
		lockTimeout:   mysqlLockTimeout,
		refusalReason: func(error) string { return "" }, // there are no deferred constraints
		txOpen:        mysqlTxOpen,
		standby:       `SELECT ` + mysqlReadOnly,
		advise:        adviseOnEngines,
		inbox:         mysqlInbox,
	}
}

// mysqlReadOnly is an SQL condition. The variable is a number or a word, depending on the version.
const mysqlReadOnly = `CONCAT(@@global.read_only) NOT IN ('0', 'OFF')`

// mysqlSchema stores text in binary columns, so that it is compared bytewise and no character set
// applies. session and connection_id identify the local transaction that last wrote the row; see
// mysqlTx.
var mysqlSchema = []string{
	`CREATE TABLE IF NOT EXISTS assent_outcome (
		txn           VARBINARY(36)  NOT NULL,
		branch        BIGINT         NOT NULL,
		state         VARBINARY(32)  NOT NULL,
		digest        VARBINARY(128) NOT NULL,
		op_count      BIGINT         NOT NULL,
		one_phase     BOOLEAN        NOT NULL,
		token         VARBINARY(512) NOT NULL,
		term          BIGINT         NOT NULL,
		home          BIGINT         NOT NULL,
		operations    LONGBLOB,
		results       LONGBLOB,
		reason        BLOB,
		updated_ms    BIGINT         NOT NULL,
		session       VARBINARY(64),
		connection_id BIGINT UNSIGNED,
		PRIMARY KEY (txn, branch),
		KEY by_state (state)
	) ENGINE = InnoDB`,
	`CREATE TABLE IF NOT EXISTS assent_watermark (
		shards    BIGINT         NOT NULL,
		shard     BIGINT         NOT NULL,
		forgotten VARBINARY(512) NOT NULL,
		PRIMARY KEY (shards, shard)
	) ENGINE = InnoDB`,
	`CREATE TABLE IF NOT EXISTS assent_cluster (
		one     BOOLEAN       NOT NULL DEFAULT TRUE PRIMARY KEY CHECK (one = TRUE),
		cluster VARBINARY(32) NOT NULL
	) ENGINE = InnoDB`,
}

func mysqlQueries() queries {
	q := plainQueries()
	// A duplicate is an error, which undoes only this statement. INSERT IGNORE would hide other errors,
	// and the row count of ON DUPLICATE KEY UPDATE depends on the DSN.
	q.insert = `INSERT INTO assent_outcome
		(txn, branch, state, digest, op_count, one_phase, token, term, home, operations, results, reason, updated_ms, session, connection_id)
		VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, @assent_session, CONNECTION_ID())`
	q.lock = readQuery + ` FOR UPDATE`
	q.claim = `SELECT 1 FROM assent_outcome WHERE txn = ? AND branch = ? FOR UPDATE NOWAIT`
	q.finish = "" // there is no UPDATE … RETURNING
	q.touch = strings.Replace(q.touch, "SET ", "SET session = @assent_session, ", 1)
	q.sync = `UPDATE assent_outcome SET session = @assent_session WHERE txn = ? AND branch = ?` // differs in each transaction
	q.insertForgotten = `INSERT INTO assent_watermark (shards, shard, forgotten) VALUES (?, ?, ?) ON DUPLICATE KEY UPDATE shard = shard`
	q.insertCluster = `INSERT INTO assent_cluster (cluster) VALUES (?) ON DUPLICATE KEY UPDATE one = one`
	// Scopes have 60 bits, which floating-point arithmetic on untyped parameters would round.
	q.readForgottenAction = `SELECT max(forgotten) FROM assent_watermark
		WHERE shards > 0 AND shard = CAST(? AS SIGNED) + CAST(? AS SIGNED) % nullif(shards, 0)`
	q.remove = `SELECT txn, branch FROM assent_outcome WHERE ` + forgotten // see mysqlRemove
	return q
}

// mysqlTxOpen checks that this transaction's write to the row has not been rolled back. The state alone
// would not prove it, because a duplicate call may have written the same state since.
func mysqlTxOpen(ctx context.Context, tx *sql.Tx, table string, c *Call, _ string) (open bool, err error) {
	err = tx.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM `+table+` WHERE txn = ? AND branch = ? AND session = CAST(@assent_session AS BINARY))`,
		c.Transaction, c.Branch).Scan(&open)
	return open, err
}

// mysqlRemove deletes the rows whose keys the query returns. A DELETE over a range would wait for every
// locked row in it, including the uncommitted rows of prepared branches.
func mysqlRemove(ctx context.Context, tx *sql.Tx, table, query string, args []any) error {
	rows, err := tx.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	var keys []string
	for rows.Next() {
		var transaction string
		var branch int64
		if err := rows.Scan(&transaction, &branch); err != nil {
			return err
		}
		keys = append(keys, fmt.Sprintf("SELECT X'%x' AS txn, %d AS branch", transaction, branch))
	}
	if err := rows.Err(); err != nil || len(keys) == 0 {
		return err
	}
	// With a condition instead of the join, the optimizer may still prefer a scan. The comments turn
	// off sql_safe_updates, which rejects the join: the first on MariaDB, the second on MySQL.
	_, err = tx.ExecContext(ctx, `/*M! SET STATEMENT sql_safe_updates = 0 FOR */ DELETE /*+ SET_VAR(sql_safe_updates = OFF) */ o
		FROM (`+strings.Join(keys, " UNION ALL ")+`) k
		STRAIGHT_JOIN `+table+` o FORCE INDEX (PRIMARY) ON o.txn = k.txn AND o.branch = k.branch`)
	return err
}

// createMySQLTables runs those statements of schema whose table is missing, because even CREATE TABLE IF
// NOT EXISTS needs the right to create tables. It rejects a table that is not transactional.
func createMySQLTables(ctx context.Context, db *sql.DB, schema []string) error {
	for _, statement := range schema {
		table := strings.Fields(strings.TrimPrefix(statement, "CREATE TABLE IF NOT EXISTS"))[0]
		var engine sql.NullString
		lookUp := func() error {
			return db.QueryRowContext(ctx, `SELECT max(engine) FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = ?`, table).Scan(&engine)
		}
		err := lookUp()
		if err == nil && !engine.Valid {
			if _, err = db.ExecContext(ctx, statement); err == nil {
				err = lookUp()
			}
		}
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", table, err)
		case engine.String != "InnoDB":
			return fmt.Errorf("%s uses the engine %s: run ALTER TABLE %[1]s ENGINE = InnoDB", table, engine.String)
		}
	}
	return nil
}

// adviseOnEngines warns about tables that cannot take part in a transaction. MariaDB opens each table for this, and
// must not wait for one: an ALTER TABLE that holds it may be waiting for a branch that this process has to end. The
// engine of such a table is NULL.
func adviseOnEngines(ctx context.Context, db *sql.DB) string {
	var other, locked sql.NullString
	err := db.QueryRowContext(ctx, `/*M! SET STATEMENT lock_wait_timeout = 0 FOR */ SELECT
		GROUP_CONCAT(CONCAT(table_name, ' (', engine, ')') ORDER BY table_name SEPARATOR ', '),
		GROUP_CONCAT(IF(engine IS NULL, table_name, NULL) ORDER BY table_name SEPARATOR ', ')
		FROM information_schema.tables WHERE table_schema = DATABASE() AND table_type <> 'VIEW' AND NOT engine <=> 'InnoDB'`).Scan(&other, &locked)
	switch {
	case err == nil && other.Valid:
		return "these tables do not use InnoDB, so a rollback may not undo writes to them: " + other.String
	case err == nil && locked.Valid:
		return "these tables are locked, so it is not known whether a rollback undoes writes to them: " + locked.String
	}
	return ""
}

// checkUndoable refuses work that has written to a table that is not transactional. The server reveals
// that only with a warning on a rollback, even if that is to a savepoint and undoes nothing.
func checkUndoable(ctx context.Context, tx *sql.Tx) error {
	if _, err := tx.ExecContext(ctx, `SAVEPOINT assent_undoable`); isMySQLError(err, mysqlEngineUnsupported) {
		return No("the work read or wrote an Aria table, and a write to it cannot be undone: convert the table to InnoDB")
	} else if err != nil {
		return err
	}
	incomplete, err := mysqlRollback(ctx, tx, `ROLLBACK TO SAVEPOINT assent_undoable`)
	if incomplete {
		return No("the work wrote to a table that is not transactional, and that write cannot be undone: convert the table to InnoDB")
	}
	return err
}

// mysqlRollback runs a rollback statement, and reports whether writes have survived it.
func mysqlRollback(ctx context.Context, tx *sql.Tx, statement string) (incomplete bool, err error) {
	if _, err := tx.ExecContext(ctx, statement); err != nil {
		return false, err
	}
	var level, message string
	var code int
	if err := tx.QueryRowContext(ctx, `SHOW WARNINGS`).Scan(&level, &code, &message); err != nil && !errors.Is(err, sql.ErrNoRows) {
		return false, err
	}
	return code == mysqlIncompleteRollback, nil
}

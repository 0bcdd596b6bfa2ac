package participant

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// PostgreSQL returns the dialect for PostgreSQL 13 or later, for a service that reserves, confirms and
// cancels with a Handler. It needs a database/sql driver that accepts $n placeholders and whose errors
// have the method SQLState() string, such as github.com/jackc/pgx/v5/stdlib or github.com/lib/pq.
//
// New rejects a server that could lose votes: a standby, or one with fsync off, or with
// synchronous_commit off for this role. Local transactions run at Config.Isolation, and are retried
// after a serialization failure or a deadlock. A lock wait longer than Config.LockTimeout is not a
// vote: the call gets a 503 and is retried. A deferred constraint that fails when a prepare commits is
// a no vote.
//
// If the service commits its local transaction, that fails and rolls it back, and the vote is no. This
// relies on a cursor, so the service must not run CLOSE ALL. Statements that it sends after ignoring that
// error, or after a ROLLBACK of its own, run outside any transaction and persist.
//
// With synchronous standbys, a yes vote and a commit wait for them, regardless of the role's or
// session's synchronous_commit. If that wait is canceled, the server reports success with a warning,
// which database/sql does not expose, so the package waits a second time. To be sure never to miss a
// cancellation, have the driver close the session on that warning. With pgx:
//
//	config.OnNotice = func(c *pgconn.PgConn, n *pgconn.Notice) {
//		if n.Routine == "SyncRepWaitForLSN" {
//			c.Close(ended) // an already canceled context, to close immediately
//		}
//	}
func PostgreSQL() Dialect {
	return Dialect{
		name:          "PostgreSQL",
		schema:        []string{postgresSchema},
		queries:       func(b timeouts) queries { return postgresQueries(b.lock, b, "") },
		options:       func(level sql.IsolationLevel) *sql.TxOptions { return &sql.TxOptions{Isolation: level} },
		list:          bytesOrNull,
		retryable:     postgresRetryable,
		lockTimeout:   func(err error) bool { return sqlState(err) == lockNotAvailable },
		refusalReason: postgresRefusalReason,
		commitGuard:   true,
		txOpen:        postgresTxOpen,
		limitIdle:     postgresLimitIdle,
		probe:         `SELECT ` + keepDurable,
		standby:       `SELECT pg_is_in_recovery()`,
		replicated:    postgresReplicated,
		check:         checkPostgres,
		advise:        adviseOnEncoding,
		inbox:         postgresInbox,
		checkTables:   checkNothingPrepared,
	}
}

// SQLSTATEs that this package acts on.
const (
	serializationFailure = "40001"
	deadlockDetected     = "40P01"
	lockNotAvailable     = "55P03"
	abortedTransaction   = "25P02"
	idleTimeout          = "25P03"
	readOnlyTransaction  = "25006"
	outOfSlots           = "53200"
	objectInUse          = "55000"
	undefinedObject      = "42704"
	invalidCursorName    = "34000"
	integrityClass       = "23"
)

// sqlState returns the SQLSTATE of an error, or "" if it did not come from the server.
func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// serverError returns the server's error without the service's wrapping, or nil.
func serverError(err error) error {
	var coded interface {
		error
		SQLState() string
	}
	if errors.As(err, &coded) {
		return coded
	}
	return nil
}

// serverMessage returns the text of serverError, or "".
func serverMessage(err error) string {
	if coded := serverError(err); coded != nil {
		return coded.Error()
	}
	return ""
}

// postgresRefusalReason returns why a prepare's error is a no vote, or "" if it is not.
func postgresRefusalReason(err error) string {
	var failed *commitError
	switch state := sqlState(err); {
	case state == abortedTransaction:
		return "the work's transaction was aborted by an error that the service did not return"
	case errors.As(err, &failed) && strings.HasPrefix(state, integrityClass):
		return serverMessage(err) // a deferred constraint
	}
	return ""
}

func postgresRetryable(err error) bool {
	state := sqlState(err)
	return state == serializationFailure || state == deadlockDetected
}

// bytesOrNull passes raw bytes, because a text column would reject some valid JSON.
func bytesOrNull(encoded []byte) any {
	if encoded == nil {
		return nil
	}
	return encoded
}

// postgresSchema creates the missing tables. It checks for them first, because a role that may not
// create tables may still use existing ones. It takes a lock, because several processes may start at
// once. Text is compared bytewise, regardless of the database's collation.
//
// The row (0, 0) of assent_watermark changes whenever a watermark rises; see
// readForgotten.
const postgresSchema = `DO $$
BEGIN
	IF to_regclass('assent_outcome') IS NOT NULL AND to_regclass('assent_watermark') IS NOT NULL
			AND to_regclass('assent_cluster') IS NOT NULL THEN
		RETURN;
	END IF;
	PERFORM pg_advisory_xact_lock(hashtext('assent_outcome'));
	CREATE TABLE IF NOT EXISTS assent_outcome (
		txn        TEXT COLLATE "C" NOT NULL,
		branch     BIGINT           NOT NULL,
		state      TEXT             NOT NULL,
		digest     TEXT             NOT NULL,
		op_count   BIGINT           NOT NULL,
		one_phase  BOOLEAN          NOT NULL,
		token      TEXT COLLATE "C" NOT NULL,
		term       BIGINT           NOT NULL,
		home       BIGINT           NOT NULL,
		operations BYTEA,
		results    BYTEA,
		reason     TEXT,
		updated_ms BIGINT           NOT NULL,
		PRIMARY KEY (txn, branch)
	);
	CREATE TABLE IF NOT EXISTS assent_watermark (
		shards    BIGINT           NOT NULL,
		shard     BIGINT           NOT NULL,
		forgotten TEXT COLLATE "C" NOT NULL,
		PRIMARY KEY (shards, shard)
	);
	INSERT INTO assent_watermark VALUES (0, 0, '') ON CONFLICT DO NOTHING;
	CREATE TABLE IF NOT EXISTS assent_cluster (
		one     BOOLEAN PRIMARY KEY DEFAULT TRUE CHECK (one),
		cluster TEXT NOT NULL
	);
END $$`

// postgresQueries returns the statements for PostgreSQL. insertWait bounds the insert's wait for another
// transaction that wrote the branch's row, and work bounds everything after it. The statements set
// these timeouts themselves, which saves a round trip and works behind a pooler that assigns each
// transaction a different session. remember is an extra item for the insert's FROM clause.
func postgresQueries(insertWait time.Duration, work timeouts, remember string) queries {
	q := plainQueries()
	q.insert = `INSERT INTO assent_outcome
		(txn, branch, state, digest, op_count, one_phase, token, term, home, operations, results, reason, updated_ms)
		SELECT ?::text, ?::bigint, ?::text, ?::text, ?::bigint, ?::boolean, ?::text, ?::bigint, ?::bigint, ?::bytea, ?::bytea, ?::text, ?::bigint
		FROM ` + setLockTimeout(insertWait) + remember + `
		ON CONFLICT DO NOTHING RETURNING pg_current_xact_id()::xid::text, ` + noStandbyCondition
	q.finish = finishQuery("FROM "+work.set(), noStandbyCondition)
	// Only an insert notices a row that is not committed. It is rolled back.
	q.claim = `INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
		SELECT ?::text, ?::bigint, '', '', 0, FALSE, '', 0, 0, 0 FROM ` + setLockTimeout(min(work.lock, duplicateWait)) + ` ON CONFLICT DO NOTHING`
	// Without the lock, a duplicate call could write back stale state after the branch has moved on.
	q.lock = readQuery + ` FOR UPDATE`
	// If the lookup of the row sees a deletion, this query must see the raised watermark. At read
	// committed it sees everything committed so far. At higher levels it uses the first statement's
	// snapshot, so the probe insert fails with a serialization failure if row (0, 0) has changed since.
	q.readForgotten = `WITH probe AS (INSERT INTO assent_watermark (shards, shard, forgotten) VALUES (0, 0, '') ON CONFLICT DO NOTHING)
		SELECT max(w.forgotten) FROM ` + work.set() + ` LEFT JOIN assent_watermark w ON `
	q.readForgottenAction = q.readForgotten + ofAction
	q.readForgotten += `w.shards = ? AND w.shard IN (?, ?)`
	q.raiseForgotten = `UPDATE assent_watermark SET forgotten = ?
		WHERE (shards = ? AND shard = ? AND forgotten < ?) OR (shards = 0 AND shard = 0)`
	for _, query := range q.all() {
		*query = numbered(*query)
	}
	return q
}

// setLockTimeout returns a FROM item that bounds lock waits for the rest of the local transaction.
func setLockTimeout(wait time.Duration) string {
	return fmt.Sprintf("set_config('lock_timeout', '%dms', true)", max(wait.Milliseconds(), 1)) // 0 would disable the timeout
}

// set returns FROM items that set both timeouts, like setLockTimeout.
func (b timeouts) set() string {
	set := setLockTimeout(b.lock)
	if b.statement > 0 {
		set += fmt.Sprintf(" CROSS JOIN set_config('statement_timeout', '%dms', true) assent_statement", max(b.statement.Milliseconds(), 1))
	}
	return set
}

// numbered replaces each ? with $1, $2 and so on.
func numbered(query string) string {
	parts := strings.Split(query, "?")
	var b strings.Builder
	for i, part := range parts {
		if i > 0 {
			b.WriteString("$" + strconv.Itoa(i))
		}
		b.WriteString(part)
	}
	return b.String()
}

const oldestPostgres = 130000 // pg_current_xact_id

func checkPostgres(ctx context.Context, db *sql.DB) error {
	var version int
	var versionText, fsync, synchronousCommit, readOnly string
	var standby bool
	err := db.QueryRowContext(ctx, `SELECT current_setting('server_version_num')::int, current_setting('server_version'), pg_is_in_recovery(),
		current_setting('fsync'), current_setting('synchronous_commit'), current_setting('default_transaction_read_only')`).
		Scan(&version, &versionText, &standby, &fsync, &synchronousCommit, &readOnly)
	switch {
	case err != nil:
		return fmt.Errorf("query PostgreSQL settings: %w", err)
	case version < oldestPostgres:
		return fmt.Errorf("PostgreSQL %s is too old: 13 or later is required", versionText)
	case standby:
		return errStandby
	case fsync != "on":
		return errors.New("PostgreSQL runs with fsync=off: a vote could be lost in a power failure; set fsync = on in postgresql.conf and reload")
	case synchronousCommit == "off":
		return errors.New("PostgreSQL has synchronous_commit=off for this role and database: a vote could be lost in a power failure; " +
			"set it to on (ALTER ROLE … SET synchronous_commit = on, or in the DSN)")
	case readOnly != "off":
		return errors.New("PostgreSQL has default_transaction_read_only=on for this role and database: set it to off")
	}
	return nil
}

// adviseOnEncoding warns about a client_encoding other than UTF-8. Go sends UTF-8, but the server trusts
// the session's setting.
func adviseOnEncoding(ctx context.Context, db *sql.DB) string {
	var encoding string
	if err := db.QueryRowContext(ctx, `SELECT current_setting('client_encoding')`).Scan(&encoding); err != nil || encoding == "UTF8" || encoding == "SQL_ASCII" {
		return "" // SQL_ASCII does no conversion
	}
	return "the database interprets this service's text as " + encoding + ", but it is UTF-8: non-ASCII characters will be corrupted; add client_encoding=UTF8 to the DSN"
}

// checkNothingPrepared rejects the PostgreSQL dialect while the database still has branches prepared by
// PostgreSQLPrepared, which would be reported as unknown.
func checkNothingPrepared(ctx context.Context, db *sql.DB) error {
	n, err := countPrepared(ctx, db)
	if n > 0 {
		return fmt.Errorf("%d branches are prepared in this database by PostgreSQLPrepared: run the service with it until they have ended", n)
	}
	return err
}

// countPrepared counts the branches that PostgreSQLPrepared has prepared in the database.
func countPrepared(ctx context.Context, db *sql.DB) (n int, err error) {
	if err := db.QueryRowContext(ctx, `SELECT count(*) FROM pg_prepared_xacts, assent_cluster
		WHERE database = current_database() AND starts_with(gid, 'assent:' || cluster || ':')`).Scan(&n); err != nil {
		return 0, fmt.Errorf("look for prepared transactions: %w", err)
	}
	return n, nil
}

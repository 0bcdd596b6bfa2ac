package localcommit

import (
	_ "embed" // for the schema
	"errors"
)

// ErrMarksMissing means that the database has had marks, and has lost their table. An empty table in its place would make
// committed orders look lost or rolled back. PostgreSQLSchema then fails with MarksMissingState.
var ErrMarksMissing = errors.New("MARKS_MISSING: the table of local commits is missing, as after pg_dump -n public: " +
	"restore it, and restart the agent: see docs/guides/migrations.md#if-the-marks-are-missing")

// MarksMissingState is the SQLSTATE for ErrMarksMissing.
const MarksMissingState = "AS013"

// HadMarks queries whether a check has found a mark in the database.
const HadMarks = `SELECT count(*) > 0 FROM assent_watermark WHERE shards = -10`

// MarkOwners queries the services that use the database, as (0, name), and those whose checks have found a mark, as (1, name).
// Agents up to 0.8.0 have recorded a mark with an empty name.
const MarkOwners = `SELECT CASE shards WHEN -10 THEN 1 ELSE 0 END, forgotten FROM assent_watermark WHERE shards IN (-4, -10)`

// PostgreSQLSchema creates the table and the function, unless they exist. If the role may, it updates the function.
//
//go:embed postgres.sql
var PostgreSQLSchema string

// The names on MySQL begin with assent_v1_, because released SDKs hide only those from migration tools.

// MySQLTable creates the table on MySQL and MariaDB. scope is NULL in a row that says no, which is never deleted. Only
// the checks of version 0.6.0 use the column checks.
const MySQLTable = `CREATE TABLE IF NOT EXISTS assent_v1_decision (
	txn       VARBINARY(36) NOT NULL PRIMARY KEY,
	committed BOOLEAN       NOT NULL,
	scope     VARBINARY(64),
	checks    BIGINT        NOT NULL DEFAULT 0
) ENGINE = InnoDB`

// MySQLProcedure creates the mark's procedure. It rolls back when it fails, because these servers would otherwise
// let the application commit without its mark.
//
// After a deadlock, InnoDB rolls the transaction back and lets the session continue. The mark must then fail, so it
// releases a savepoint, which gives error 1305 unless the transaction that set it is still open:
//
//   - With autocommit on, the session is left outside a transaction, so the mark can set that savepoint itself.
//   - With autocommit off, the session is in a new transaction, so the client must set it before its first write.
//
// An ordinary account cannot find out whether its transaction has written. For the watermark, see postgres.sql.
// Only SELECT INTO reads it without a lock at repeatable read.
//
//nolint:lll // databases store the released text
const MySQLProcedure = `CREATE PROCEDURE IF NOT EXISTS assent_v1_mark(id VARBINARY(36), wanted_identity VARBINARY(64), row_scope VARBINARY(64))
SQL SECURITY INVOKER
BEGIN
	DECLARE stored_identity, forgotten_below VARBINARY(512);
	DECLARE first_scope BIGINT DEFAULT (CAST(CONV(LEFT(row_scope, 10), 16, 10) AS SIGNED) | 1) << 20 | 1 << 19;
	DECLARE shard_bits BIGINT DEFAULT CONV(SUBSTRING(id, 16, 3), 16, 10);
	DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN
		ROLLBACK;
		RESIGNAL;
	END;
	BEGIN
		DECLARE EXIT HANDLER FOR 1305
			IF @@autocommit THEN
				SIGNAL SQLSTATE 'AS011' SET MESSAGE_TEXT = 'the mark is outside a transaction: none was begun on this connection, or it ended early, as after a deadlock';
			ELSE
				SIGNAL SQLSTATE 'AS011' SET MESSAGE_TEXT = 'the transaction ended early, as after a deadlock, or did not run SAVEPOINT assent_begun before its first write';
			END IF;
		DECLARE EXIT HANDLER FOR 1062
			SIGNAL SQLSTATE 'AS012' SET MESSAGE_TEXT = 'the mark is too late, or has already run: request the commit to learn the outcome';
		SELECT MAX(forgotten) INTO stored_identity FROM assent_watermark WHERE shards = -3 AND shard = 0;
		IF NOT (stored_identity <=> wanted_identity) THEN
			SIGNAL SQLSTATE 'AS010' SET MESSAGE_TEXT = 'the mark is for another database: set decided_by to the service of this database''s agent';
		END IF;
		IF @@autocommit THEN
			SAVEPOINT assent_begun;
		END IF;
		RELEASE SAVEPOINT assent_begun;
		INSERT INTO assent_v1_decision (txn, committed, scope) VALUES (id, TRUE, row_scope);
		SELECT MAX(forgotten) INTO forgotten_below FROM assent_watermark WHERE shards > 0 AND shard = first_scope + shard_bits % NULLIF(shards, 0);
		IF id < forgotten_below THEN
			SIGNAL SQLSTATE 'AS012' SET MESSAGE_TEXT = 'the mark belongs to a transaction that has ended: submit again, and never store a mark';
		END IF;
	END;
END`

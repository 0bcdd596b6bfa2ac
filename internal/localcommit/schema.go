package localcommit

import _ "embed" // for the schema

// PostgreSQLSchema creates the table and the function, unless they exist.
//
//go:embed postgres.sql
var PostgreSQLSchema string

// The names on MySQL begin with assent_v1_, because released SDKs hide only those from migration tools.

// MySQLTable creates the table on MySQL and MariaDB. scope is NULL in a row that says no, which is never deleted. Each
// check increments the column checks, because only a transaction that writes waits for the log and the replica.
const MySQLTable = `CREATE TABLE IF NOT EXISTS assent_v1_decision (
	txn       VARBINARY(36) NOT NULL PRIMARY KEY,
	committed BOOLEAN       NOT NULL,
	scope     VARBINARY(64),
	checks    BIGINT        NOT NULL DEFAULT 0
) ENGINE = InnoDB`

// MySQLProcedure creates the mark's procedure. It rolls back when it fails, because these servers would otherwise
// let the application commit without its mark. In autocommit mode a savepoint ends with its statement, so its release
// fails with error 1305.
const MySQLProcedure = `CREATE PROCEDURE IF NOT EXISTS assent_v1_mark(id VARBINARY(36), wanted_identity VARBINARY(64), row_scope VARBINARY(64))
SQL SECURITY INVOKER
BEGIN
	DECLARE stored_identity VARBINARY(512);
	DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN
		ROLLBACK;
		RESIGNAL;
	END;
	BEGIN
		DECLARE EXIT HANDLER FOR 1305
			SIGNAL SQLSTATE 'AS011' SET MESSAGE_TEXT = 'the mark is outside a transaction: run it after your writes, on their connection, before COMMIT';
		DECLARE EXIT HANDLER FOR 1062
			SIGNAL SQLSTATE 'AS012' SET MESSAGE_TEXT = 'the mark is too late, or has already run: request the commit to learn the outcome';
		SELECT MAX(forgotten) INTO stored_identity FROM assent_watermark WHERE shards = -3 AND shard = 0;
		IF NOT (stored_identity <=> wanted_identity) THEN
			SIGNAL SQLSTATE 'AS010' SET MESSAGE_TEXT = 'the mark is for another database: set decided_by to the service of this database''s agent';
		END IF;
		SAVEPOINT assent_v1_mark;
		RELEASE SAVEPOINT assent_v1_mark;
		INSERT INTO assent_v1_decision (txn, committed, scope) VALUES (id, TRUE, row_scope);
	END;
END`

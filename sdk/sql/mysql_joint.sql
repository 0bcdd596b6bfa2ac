-- The statements with which MySQL or MariaDB decides a joint commit; see README.md. `assent agent mysql` creates these procedures
-- in its database. Once released they never change. The server limits the message of a SIGNAL to 128 characters.
DELIMITER //

-- Verifies what the agent's check would, inserts the mark, and commits. It rolls back if it fails.
CREATE PROCEDURE IF NOT EXISTS assent_v1_decide_joint(id VARBINARY(36), caller VARBINARY(32), wanted_identity VARBINARY(64), row_scope VARBINARY(64))
SQL SECURITY INVOKER
BEGIN
	DECLARE bound VARBINARY(512);
	DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN
		ROLLBACK AND NO CHAIN NO RELEASE;
		RESIGNAL;
	END;
	SELECT MAX(cluster) INTO bound FROM assent_cluster;
	IF bound <> caller THEN
		SIGNAL SQLSTATE 'AS010' SET MESSAGE_TEXT = 'this database serves another coordinator cluster';
	ELSEIF CONCAT(@@global.read_only) NOT IN ('0', 'OFF') THEN -- MariaDB 12 has several kinds of read_only
		SIGNAL SQLSTATE 'AS005' SET MESSAGE_TEXT = 'the server is read-only, as a replica usually is: connect to the primary';
	ELSEIF @@global.innodb_flush_log_at_trx_commit NOT IN (1, 3) OR @@global.log_bin AND @@global.sync_binlog <> 1 THEN
		SIGNAL SQLSTATE 'AS005' SET MESSAGE_TEXT = 'a power failure could lose the commit: set innodb_flush_log_at_trx_commit and sync_binlog to 1';
	END IF;
	CALL assent_v1_mark(id, wanted_identity, row_scope);
	COMMIT AND NO CHAIN NO RELEASE;
END//

-- Commits the mark of a joint commit without branches, and returns what the application needs to know about the database.
-- The digest is that of internal/protocol/joint.
CREATE PROCEDURE IF NOT EXISTS assent_v1_probe_joint(id VARBINARY(36), caller VARBINARY(32), service VARBINARY(63))
SQL SECURITY INVOKER
BEGIN
	DECLARE stored_identity VARBINARY(64);
	DECLARE hashed VARCHAR(12) CHARACTER SET ascii;
	IF (LENGTH(id) = 36 AND LENGTH(caller) = 32 AND LENGTH(service) > 0) IS NOT TRUE THEN
		SIGNAL SQLSTATE 'AS005' SET MESSAGE_TEXT = 'a probe needs a UUIDv7, the id of the cluster and the name of a service';
	END IF;
	SELECT COALESCE(MAX(forgotten), '') INTO stored_identity FROM assent_watermark WHERE shards = -3 AND shard = 0;
	SET hashed = LEFT(SHA2(CONCAT_WS(' ', caller, service, stored_identity), 256), 12);
	START TRANSACTION;
	SAVEPOINT assent_begun;
	CALL assent_v1_decide_joint(id, caller, stored_identity, LEFT(hashed, 10));
	SELECT CONVERT(stored_identity USING ascii) AS identity, hashed AS digest;
END//

-- The statements with which MySQL prepares a branch of a joint commit; see README.md. `assent agent mysql` creates these procedures
-- in its database, except on MariaDB. Once released they never change. The server limits the message of a SIGNAL to 128 characters.
DELIMITER //

-- Precedes XA END and XA PREPARE. It verifies that an agent can find and end the branch. It does not roll back if it fails.
--
-- The row that it reads has the qualifier, a colon and the database's name. A prepared branch keeps its lock on that row, so
-- that a dump can wait for all branches. Agents write the row only if it is missing or wrong, so they never wait for that lock.
CREATE PROCEDURE IF NOT EXISTS assent_v1_guard_xa(caller VARBINARY(32), qualifier VARBINARY(32))
SQL SECURITY INVOKER
BEGIN
	DECLARE bound, agent VARBINARY(512);
	SELECT MAX(cluster) INTO bound FROM assent_cluster;
	SELECT MAX(forgotten) INTO agent FROM assent_watermark WHERE shards = -12 AND shard = 0 FOR SHARE;
	IF agent IS NULL THEN
		SIGNAL SQLSTATE 'AS005' SET MESSAGE_TEXT = 'no agent can end XA branches here: upgrade the agent, grant it XA_RECOVER_ADMIN, and wait a minute';
	ELSEIF (LEFT(agent, 32) = qualifier
			AND LOWER(CONVERT(SUBSTRING(agent, 34) USING utf8mb4)) = LOWER(CONVERT(DATABASE() USING utf8mb4))) IS NOT TRUE THEN
		SIGNAL SQLSTATE 'AS010' SET MESSAGE_TEXT = 'this is not the database of the service: give the application and "assent agent mysql" the same database';
	ELSEIF NOT (bound <=> caller) THEN
		SIGNAL SQLSTATE 'AS010' SET MESSAGE_TEXT = 'this database serves another coordinator cluster, or none yet';
	ELSEIF @@global.read_only THEN
		SIGNAL SQLSTATE 'AS005' SET MESSAGE_TEXT = 'the server is read-only, as a replica usually is: connect to the primary';
	ELSEIF @@global.innodb_flush_log_at_trx_commit <> 1 OR @@global.log_bin AND @@global.sync_binlog <> 1 THEN
		SIGNAL SQLSTATE 'AS005' SET MESSAGE_TEXT = 'a power failure could lose the branch: set innodb_flush_log_at_trx_commit and sync_binlog to 1';
	ELSEIF NOT @@session.xa_detach_on_prepare THEN
		SIGNAL SQLSTATE 'AS005' SET MESSAGE_TEXT = 'the agent could not end the branch: set xa_detach_on_prepare to ON';
	END IF;
END//

-- Runs the guard, and returns the qualifier with which the XIDs of this database begin their bqual.
CREATE PROCEDURE IF NOT EXISTS assent_v1_probe_xa(caller VARBINARY(32))
SQL SECURITY INVOKER
BEGIN
	DECLARE stored_qualifier VARBINARY(32);
	SELECT LEFT(MAX(forgotten), 32) INTO stored_qualifier FROM assent_watermark WHERE shards = -12 AND shard = 0;
	CALL assent_v1_guard_xa(caller, stored_qualifier);
	SELECT CONVERT(stored_qualifier USING ascii) AS qualifier;
END//

package postgres

// With synchronous standbys, a yes vote or a commit is reported only once the standbys have it. The
// server can skip that wait in two ways:
//
//   - synchronous_commit may be local or off for a role, a database, a session or a transaction.
//     keepDurable restores what the server's own configuration requires.
//   - Canceling the wait makes the commit succeed with a warning, which database/sql does not expose.
//     So replicated waits again, in a separate transaction, after every yes vote and every commit. A
//     driver that closes the session on that warning (see participant.PostgreSQL) turns it into a lost connection,
//     which is an indefinite result.

// keepDurable is a list of expressions that make their transaction's COMMIT or PREPARE wait as the
// server's configuration requires, and ensure that warnings reach the client.
const keepDurable = `set_config('synchronous_commit', CASE
		WHEN current_setting('synchronous_commit') NOT IN ('local', 'off') THEN current_setting('synchronous_commit')
		WHEN (SELECT source FROM pg_settings WHERE name = 'synchronous_commit') IN ('default', 'environment variable', 'configuration file', 'command line') THEN 'local'
		ELSE 'on' END, true),
	set_config('client_min_messages', CASE
		WHEN current_setting('client_min_messages') IN ('error', 'fatal', 'panic') THEN 'warning'
		ELSE current_setting('client_min_messages') END, true)`

// noStandbyCondition is an SQL condition: the session's commits are durable on return and involve no standby.
const noStandbyCondition = `current_setting('synchronous_standby_names') = '' AND current_setting('synchronous_commit') <> 'off'`

// replicated waits for the standbys. It locks a row, which is written to the WAL, so its commit
// must be replicated. It does nothing if there are no standbys.
const replicated = `SELECT ` + keepDurable + ` FROM assent_watermark
	WHERE shards = 0 AND shard = 0 AND NOT (` + noStandbyCondition + `) FOR KEY SHARE`

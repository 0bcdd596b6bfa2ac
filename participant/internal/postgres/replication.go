package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

// With synchronous standbys, a vote or an outcome is reported only once the standbys have it. The
// server can skip that wait in two ways:
//
//   - synchronous_commit may be local or off for a role, a database, a session or a transaction.
//     keepDurable restores what the server's own configuration requires.
//   - Canceling the wait makes the commit succeed with a warning, which database/sql does not expose.
//     So confirm waits again, in a separate transaction, after every yes vote and every commit. A
//     driver that closes the session on that warning (see participant.PostgreSQL) turns it into a lost connection,
//     which is an indefinite result.

// keepDurable is a list of expressions that make their transaction's COMMIT or PREPARE wait as the server's
// configuration requires, and ensure that warnings reach the client. The expressions fail if fsync is off. They set
// synchronous_commit only where necessary, because a second evaluation would mistake the value for a choice that the
// session has made.
const keepDurable = `CASE
		WHEN current_setting('fsync') = 'off' THEN current_setting('` + fsyncIsOff + `')
		WHEN current_setting('synchronous_commit') NOT IN ('local', 'off') THEN NULL
		WHEN (SELECT source FROM pg_show_all_settings() WHERE name = 'synchronous_commit')
			NOT IN ('default', 'environment variable', 'configuration file', 'command line') THEN set_config('synchronous_commit', 'on', true)
		WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'local', true) END,
	set_config('client_min_messages', CASE
		WHEN current_setting('client_min_messages') IN ('error', 'fatal', 'panic') THEN 'warning'
		ELSE current_setting('client_min_messages') END, true)`

// noStandbyCondition is an SQL condition: the session's commits are durable on return and involve no standby.
const noStandbyCondition = `current_setting('synchronous_standby_names') = '' AND current_setting('synchronous_commit') <> 'off'
	AND current_setting('fsync') = 'on'`

// replicated is a query that makes its transaction wait for the standbys. The query locks a row. The lock is written to
// the WAL, so the transaction's commit must be replicated. The query does nothing if there are no standbys, and fails
// on a read-only server.
const replicated = `SELECT ` + keepDurable + ` FROM assent_watermark
	WHERE shards = 0 AND shard = 0 AND NOT (` + noStandbyCondition + `) FOR KEY SHARE`

// readOnlyCondition is an SQL condition that is true on a standby, and on a primary that a switchover has made
// read-only. Such a primary still accepts COMMIT PREPARED, but the next primary may never receive that commit.
const readOnlyCondition = `current_setting('transaction_read_only')::boolean`

// isPrepared is an SQL condition that takes a gid.
const isPrepared = `EXISTS (SELECT FROM pg_prepared_xact() WHERE gid = $1)`

// confirm checks a condition and waits for the standbys. It uses one statement, so that the same server does both,
// even behind a pooler.
func (d driver) confirm(ctx context.Context, condition string, args ...any) error {
	return d.B.DB.OnServer(ctx, func(conn *sql.Conn) error {
		result, err := conn.ExecContext(ctx, `SELECT (SELECT count(*) FROM (`+replicated+`) locked) WHERE `+condition, args...)
		if err != nil {
			return fmt.Errorf("wait for the standbys: %w", err)
		}
		rows, err := result.RowsAffected()
		if err == nil && rows == 0 {
			return store.ErrUnconfirmed
		}
		return err
	})
}

func (d driver) Confirm(ctx context.Context, c *backend.Call, state string) error {
	hasRow := `EXISTS (SELECT FROM ` + d.B.Table + ` WHERE txn = $1 AND branch = $2 AND state = ANY (string_to_array($3, ',')))`
	return d.confirm(ctx, replanned(hasRow, "$1"), c.Transaction, int64(c.Branch), strings.Join(backend.Confirming(state), ","))
}

func (d *preparedDriver) Confirm(ctx context.Context, c *backend.Call, state string) error {
	if state == outcome.Prepared && !c.Reserves {
		if err := d.confirm(ctx, isPrepared, gidOf(c)); !errors.Is(err, store.ErrUnconfirmed) {
			return err
		}
	}
	return d.driver.Confirm(ctx, c, state)
}

// confirmCommit waits for the standbys after a COMMIT PREPARED. The standbys had the prepared branch before the branch
// voted, so any server that no longer lists the branch has its commit. confirmCommit does not read the branch's row,
// because a VACUUM FULL that is waiting for other branches would block the read.
func (d *preparedDriver) confirmCommit(ctx context.Context, gid string) error {
	return d.confirm(ctx, `NOT `+isPrepared, gid)
}

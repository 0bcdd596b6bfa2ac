package localtx

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

// A process that freezes or loses its network cannot roll back its local transactions, and the database server keeps
// their sessions open. Such a session keeps the lock on its branch's outcome row, so no other instance could end the
// branch. Every local transaction therefore sets an idle limit, after which the server ends the session. The limit is
// longer than a running process would leave the transaction idle. Ending a session does not end a prepared branch.

// idleGrace is added to the idle limit, so that the process's own timeouts expire first. Their errors name the cause.
const idleGrace = time.Second

// maxIdleLimit caps the idle limit at a value that every database server accepts.
const maxIdleLimit = 24 * 24 * time.Hour

// idleLimit returns the idle limit for a local transaction that is rolled back when ctx ends. 0 means no limit.
func (db *DB) idleLimit(ctx context.Context) time.Duration {
	if db.minIdle == 0 {
		return 0
	}
	limit := db.minIdle
	if deadline, bounded := ctx.Deadline(); bounded {
		limit = max(limit, time.Until(deadline))
	}
	return limit + idleGrace
}

// configure sets the idle limit of tx, and evaluates the guards.
func (db *DB) configure(ctx context.Context, policy Policy, tx *sql.Tx, limit time.Duration) error {
	if policy.Configure != nil {
		return policy.Configure(ctx, tx, min(limit, maxIdleLimit))
	}
	if limit == 0 || db.Dialect.LimitIdle == nil { // only an inbox has no limit, and it has no guards either
		return nil
	}
	statement := db.Dialect.LimitIdle(min(limit, maxIdleLimit))
	if db.Guards != "" {
		statement += ", " + db.Guards
	}
	if _, err := tx.ExecContext(ctx, statement); err != nil {
		return fmt.Errorf("begin the local transaction: %w", err)
	}
	return nil
}

package localtx

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

// A process that freezes or loses its network cannot roll back its local transactions, and the server keeps their
// sessions. They hold the outcome row, so no other instance could end the branch. Every local transaction therefore
// has the server end its session once it has been idle for longer than a running process would allow. A prepared
// branch survives its session.

// idleGrace lets the process's own time limits expire first, because they report the cause.
const idleGrace = time.Second

// maxIdleLimit is within the range of every server's setting.
const maxIdleLimit = 24 * 24 * time.Hour

// idleLimit returns how long a local transaction may be idle if it is rolled back when ctx ends. 0 means no limit.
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
func (db *DB) configure(ctx context.Context, tx *sql.Tx, limit time.Duration) error {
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

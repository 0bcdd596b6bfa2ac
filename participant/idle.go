package participant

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

// idleLimit returns how long a local transaction may be idle if it is rolled back when ctx ends. It returns 0, for no
// limit, in an Inbox, whose handlers have none.
func (p *Participant) idleLimit(ctx context.Context) time.Duration {
	if p.servesInbox {
		return 0
	}
	limit := jobTimeoutFactor * p.cfg.Limits.CallTimeout
	if deadline, bounded := ctx.Deadline(); bounded {
		limit = max(limit, time.Until(deadline))
	}
	return limit + idleGrace
}

// openIdleLimit is idleLimit for an open branch. Between two statements, one call may end and the next may begin.
func (p *Participant) openIdleLimit(ctx context.Context) time.Duration {
	return 2*p.idleLimit(ctx) + min(p.cfg.OpenIdle, maxIdleLimit)
}

// maxIdleLimit is within the range of every server's setting.
const maxIdleLimit = 24 * 24 * time.Hour

// limitIdleTime sets the idle limit of tx. On MySQL, sessionSettings does that.
func (p *Participant) limitIdleTime(ctx context.Context, tx *sql.Tx, limit time.Duration) error {
	if limit == 0 || p.cfg.Dialect.limitIdle == nil {
		return nil
	}
	if _, err := tx.ExecContext(ctx, p.cfg.Dialect.limitIdle(min(limit, maxIdleLimit))); err != nil {
		return fmt.Errorf("limit the idle time of the local transaction: %w", err)
	}
	return nil
}

// postgresLimitIdle keeps the session's own limit if that is lower.
func postgresLimitIdle(limit time.Duration) string {
	const setting = `'idle_in_transaction_session_timeout'`
	return fmt.Sprintf(`SELECT set_config(`+setting+`,
		least(nullif(extract(epoch FROM current_setting(`+setting+`)::interval) * 1000, 0), %d)::bigint::text, true)`, limit.Milliseconds())
}

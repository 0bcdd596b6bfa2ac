package postgres

import (
	"context"
	"time"
)

// The server's idle timeout ends the local transactions of a frozen or lost agent, but it does not run while a request is
// half received. Such a session would hold the branch's outcome row until TCP gives up, which takes hours by default.

const (
	// stalledAfter is about as long as the idle timeout. A running agent sends a request in one piece.
	stalledAfter = 20 * time.Second
	// stallCheckInterval limits how often failing decisions look for stalled sessions, and how long that may take.
	stallCheckInterval = 2 * time.Second
)

// applicationPrefix begins the default application_name of every agent. Sessions with other names are left alone,
// because an application's COPY looks like a stalled request.
const applicationPrefix = "assent agent "

// endStalledSessions ends the sessions in which an agent has begun a request and not finished it for the given time.
// That is always safe: their transactions are not prepared, so they have not voted.
func (d *database) endStalledSessions(ctx context.Context, after time.Duration) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stallCheckInterval)
	defer cancel()
	ended, err := d.pool.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
		WHERE datname = current_database() AND usename = session_user AND starts_with(application_name, $1)
		AND state = 'active' AND wait_event = 'ClientRead' AND backend_xid IS NOT NULL
		AND query_start < clock_timestamp() - make_interval(secs => $2)`, applicationPrefix, after.Seconds())
	if err != nil {
		d.log.Debug("cannot look for stalled sessions", "error", err) // the caller reports its own failure
	} else if ended.RowsAffected() > 0 {
		d.log.Warn("ended sessions of an agent that had stopped in the middle of a request", "sessions", ended.RowsAffected())
	}
}

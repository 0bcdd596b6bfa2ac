package pghandler

import (
	"context"
	"database/sql"
	"strconv"
	"strings"
	"time"
)

const (
	// beginCheck takes the keys in $1. A key that is unavailable belongs to a transaction that has passed its Barrier.
	// Only the role that has logged in may cancel its sessions, even if it normally acts as another role.
	beginCheck = `SELECT pg_catalog.set_config('role', 'none', true), count(pg_catalog.pg_try_advisory_xact_lock(` + checkedClass + `, key))
		FROM pg_catalog.unnest($1::text::int[]) AS key`

	// cancelOverdue takes the keys in $1, and their timeouts in $2. For each transaction that waits for a lock, it returns the
	// key's position, the milliseconds until the wait is overdue, and whether it has canceled the statement. PostgreSQL 13
	// lacks the column waitstart, and knows only when the statement began.
	cancelOverdue = `WITH held AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks),
		waits AS MATERIALIZED (
			SELECT watch.position, w.pid, watch.timeout - floor(1000 * date_part('epoch', pg_catalog.clock_timestamp() -
				CASE WHEN to_jsonb(w) -> 'waitstart' IS NULL THEN (SELECT query_start FROM pg_catalog.pg_stat_activity a WHERE a.pid = w.pid)
				ELSE (to_jsonb(w) ->> 'waitstart')::timestamptz END))::bigint AS remaining
			FROM unnest($1::text::oid[], $2::text::bigint[]) WITH ORDINALITY AS watch (key, timeout, position)
			JOIN held watched ON watched.locktype = 'advisory' AND watched.classid = ` + watchedClass + ` AND watched.objid = watch.key
			JOIN held checked ON checked.locktype = 'advisory' AND checked.classid = ` + checkedClass + ` AND checked.objid = watch.key
				AND checked.pid = pg_catalog.pg_backend_pid()
			JOIN held w ON w.pid = watched.pid AND w.pid <> checked.pid AND NOT w.granted AND w.classid IS DISTINCT FROM ` + checkedClass + `)
		SELECT position, remaining, CASE WHEN remaining <= 0 THEN pg_catalog.pg_cancel_backend(pid) ELSE false END
		FROM waits WHERE remaining IS NOT NULL`
)

// verdict is what a check has found for one Watch. The zero value means that the transaction is not waiting.
type verdict struct {
	canceled  bool
	remaining time.Duration // until the current wait is overdue
}

// checkWaits cancels the overdue lock waits of the watches. It stores a verdict for each at the same index.
func checkWaits(ctx context.Context, tx *sql.Tx, watches []*Watch, verdicts []verdict) error {
	keys := array(watches, func(w *Watch) int64 { return int64(w.key) })
	if _, err := tx.ExecContext(ctx, beginCheck, keys); err != nil {
		return err
	}
	rows, err := tx.QueryContext(ctx, cancelOverdue, keys, array(watches, func(w *Watch) int64 { return w.timeout.Milliseconds() }))
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var position, remainingMs int64
		var canceled bool
		if err := rows.Scan(&position, &remainingMs, &canceled); err != nil {
			return err
		}
		verdicts[position-1] = verdict{canceled, time.Duration(remainingMs) * time.Millisecond}
	}
	return rows.Err()
}

// array returns the text of an SQL array, which every driver can send.
func array(watches []*Watch, element func(*Watch) int64) string {
	elements := make([]string, len(watches))
	for i, w := range watches {
		elements[i] = strconv.FormatInt(element(w), 10)
	}
	return "{" + strings.Join(elements, ",") + "}"
}

package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/participant/internal/store"
)

// The server keeps one generic plan for a prepared statement. A plan that is made while the table is nearly empty reads
// the whole table. That plan stays in use until the next ANALYZE, however much the table grows. Each statement on a
// table of outcomes therefore runs after preferIndexes, runs under the similar settings of an agent's group, or is
// rewritten by replanned.

// preferIndexes restricts the planner to plain index scans, where those are possible. It also turns JIT compilation
// off, because a plan that needs anything else gets an enormous cost, which would trigger compilation.
const preferIndexes = `SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
	set_config('enable_sort', 'off', true), set_config('jit', 'off', true)`

// replanned rewrites the condition "txn = param" so that the server plans the query for the table's current size each
// time, without an extra round trip. It adds a costly subquery that never runs. The planner removes the subquery from a
// plan for a known id, but not from a generic plan, so the generic plan always seems to cost more.
func replanned(query, param string) string {
	return strings.Replace(query, "txn = "+param, "txn = coalesce("+param+", (SELECT max(n)::text FROM generate_series(1, 10000) n))", 1)
}

// With an index on prepared rows, PostgreSQL can no longer use a heap-only (HOT) update when a row is confirmed. So
// only a large table gets that index.
const (
	createPreparedIndex = `CREATE INDEX CONCURRENTLY IF NOT EXISTS assent_outcome_prepared ` +
		`ON assent_outcome (txn, branch) WHERE state = 'prepared'`
	preparedIndex = `FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
		WHERE i.indrelid = to_regclass('assent_outcome') AND c.relname = 'assent_outcome_prepared'`

	// The build occupies one connection while it waits for branches to end. Ending those branches needs the pool's
	// other connections.
	minPoolForIndex = 4
)

var lateIndex = &store.LateIndex{
	// A table without its primary key is still being loaded, and its dump may have the index.
	Needed: `SELECT CASE WHEN $1 THEN pg_relation_size(oid) ELSE relpages * 8192::bigint END > 4 << 20
			AND EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND indisprimary)
			AND NOT EXISTS (SELECT ` + preparedIndex + ` AND i.indisvalid)
		FROM pg_class t WHERE oid = to_regclass('assent_outcome')`,
	Statement: createPreparedIndex,
	Build:     buildPreparedIndex,
}

// buildPreparedIndex builds the index of prepared rows without blocking writers. It first drops any invalid index that
// an interrupted build has left behind.
func buildPreparedIndex(ctx context.Context, db *sql.DB, poolSize int) error {
	if poolSize > 0 && poolSize < minPoolForIndex {
		return fmt.Errorf("that takes a pool of at least %d connections", minPoolForIndex)
	}
	var version int
	var invalid sql.NullString
	var inProgress bool
	err := db.QueryRowContext(ctx, `SELECT current_setting('server_version_num')::int,
		(SELECT c.oid::regclass::text `+preparedIndex+` AND NOT i.indisvalid),
		EXISTS (SELECT FROM pg_locks WHERE relation = 'assent_outcome'::regclass AND mode = 'ShareUpdateExclusiveLock'
			AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))`).Scan(&version, &invalid, &inProgress)
	switch {
	case err != nil:
		return err
	case version < 130005, version >= 140000 && version < 140004:
		return errors.New("a concurrent build can miss rows before PostgreSQL 13.5 and 14.4: install a later minor release first")
	case invalid.Valid && inProgress: // probably another instance's build
		return nil
	case invalid.Valid:
		if _, err := db.ExecContext(ctx, `DROP INDEX CONCURRENTLY IF EXISTS `+invalid.String); err != nil {
			return fmt.Errorf("drop the invalid index %s: %w", invalid.String, err)
		}
	}
	if _, err = db.ExecContext(ctx, createPreparedIndex); Retryable(err) {
		return nil // two instances began at once, and the next sweep finds out whether one has succeeded
	}
	return err
}

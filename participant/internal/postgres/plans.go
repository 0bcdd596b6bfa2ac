package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/participant/internal/store"
)

// The server keeps one generic plan for a prepared statement. If it makes that while the table is nearly empty, the plan
// reads the whole table, and stays in use until the next ANALYZE, however the table grows. Each statement on a
// table of outcomes therefore runs with preferIndexes, with the like settings of an agent's group, or is replanned.

// preferIndexes leaves the planner only plain index scans, where those are possible. A plan that needs anything else
// gets an enormous cost, which would trigger compilation.
const preferIndexes = `SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
	set_config('enable_sort', 'off', true), set_config('jit', 'off', true)`

// replanned makes the server plan a lookup of "txn = param" for the table's current size each time, without a round trip.
// The subquery never runs. It disappears from a plan for a known id, so that a generic plan always seems to cost more.
func replanned(query, param string) string {
	return strings.Replace(query, "txn = "+param, "txn = coalesce("+param+", (SELECT max(n)::text FROM generate_series(1, 10000) n))", 1)
}

// The index of prepared rows costs each confirm its heap-only update, so a table gets it only once it is large.
const (
	createPreparedIndex = `CREATE INDEX CONCURRENTLY IF NOT EXISTS assent_outcome_prepared ` +
		`ON assent_outcome (txn, branch) WHERE state = 'prepared'`
	preparedIndex = `FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
		WHERE i.indrelid = to_regclass('assent_outcome') AND c.relname = 'assent_outcome_prepared'`

	// The build holds a connection while it waits for branches, which need the others to end.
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

// buildPreparedIndex blocks no writer. It first drops what an interrupted build has left.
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

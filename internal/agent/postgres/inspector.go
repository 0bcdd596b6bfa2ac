package postgres

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// writingRoutines ignores built-in routines, whose OIDs are below 16384. The server lets only a volatile routine write.
const writingRoutines = `SELECT array(SELECT DISTINCT proname::text FROM pg_catalog.pg_proc WHERE oid >= 16384 AND provolatile = 'v')`

// numericTypes returns the indexes of the types that are numeric, or arrays or domains of it.
const numericTypes = `WITH RECURSIVE part (type, position) AS (
		SELECT * FROM unnest($1::oid[]) WITH ORDINALITY
		UNION SELECT greatest(typbasetype, typelem), position FROM part JOIN pg_catalog.pg_type ON oid = type)
	SELECT coalesce(array_agg(position - 1), '{}') FROM part WHERE type = 'pg_catalog.numeric'::regtype`

func (d *database) inspector(lockTimeout time.Duration) sqlagent.Inspector {
	return sqlagent.Inspector{
		WritingRoutines: func(ctx context.Context) (names []string, err error) {
			err = d.pool.QueryRow(ctx, writingRoutines).Scan(&names)
			return names, err
		},
		NumericPlaceholders: func(ctx context.Context, sql string) (indexes []int, err error) {
			conn, err := d.pool.Acquire(ctx)
			if err != nil {
				return nil, err
			}
			defer conn.Release()
			types, err := describePlaceholders(ctx, conn.Conn().PgConn(), sql, lockTimeout)
			if err == nil {
				err = conn.QueryRow(ctx, numericTypes, types).Scan(&indexes)
			}
			return indexes, err
		},
	}
}

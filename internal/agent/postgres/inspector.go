package postgres

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// userRoutines returns the volatile routines, and the others. It ignores built-in routines, whose OIDs are below 16384.
// The server lets only a volatile routine write directly, but any routine may call a volatile one. An extension's
// declarations are trusted, because some extensions overload names such as max and replace.
const userRoutines = `SELECT array_agg(DISTINCT proname::text) FILTER (WHERE provolatile = 'v'),
		array_agg(DISTINCT proname::text) FILTER (WHERE provolatile <> 'v' AND NOT EXISTS (
			SELECT FROM pg_catalog.pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'e'))
	FROM pg_catalog.pg_proc p WHERE oid >= 16384`

// numericTypes returns the indexes of the types that hold a fractional number, or are arrays or domains of such a type.
// A point also has an element type, but is no array.
const numericTypes = `WITH RECURSIVE part (type, position) AS (
		SELECT * FROM unnest($1::oid[]) WITH ORDINALITY
		UNION SELECT greatest(typbasetype, CASE typcategory WHEN 'A' THEN typelem END), position
		FROM part JOIN pg_catalog.pg_type ON oid = type)
	SELECT coalesce(array_agg(position - 1), '{}') FROM part
	WHERE type = ANY ('{pg_catalog.numeric, pg_catalog.float4, pg_catalog.float8, pg_catalog.money}'::regtype[])`

func (d *database) inspector(lockTimeout time.Duration) sqlagent.Inspector {
	return sqlagent.Inspector{
		Routines: func(ctx context.Context) (volatile, stable []string, err error) {
			err = d.pool.QueryRow(ctx, userRoutines).Scan(&volatile, &stable)
			return volatile, stable, err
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

package postgres

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// describeTable is the query for a sqlagent.Table. It takes no lock on the table. HasCheck includes the constraints of
// the table's partitions, and of its columns' domains.
const describeTable = `SELECT n.nspname, c.relname, c.relkind = 'v',
	EXISTS (SELECT FROM pg_catalog.pg_constraint k WHERE k.contype = 'c' AND (k.conrelid = c.oid
		OR k.conrelid IN (SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = c.oid)
		OR k.contypid IN (SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND NOT attisdropped))),
	EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attidentity <> '' AND NOT attisdropped
		UNION ALL SELECT FROM pg_catalog.pg_attrdef
		WHERE adrelid = c.oid AND adbin::text ~ format(':funcid %s ', 'pg_catalog.nextval'::regproc::oid)),
	(SELECT coalesce(json_agg(a.attname), '[]') FROM pg_catalog.pg_constraint k, pg_catalog.pg_attribute a
		WHERE k.contype = 'f' AND k.conrelid = c.oid AND a.attrelid = c.oid AND a.attnum = ANY (k.conkey))::text,
	EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE confrelid = c.oid),
	(SELECT coalesce(string_agg(p.prosrc, ' '), '') FROM pg_catalog.pg_trigger t, pg_catalog.pg_proc p
		WHERE t.tgrelid = c.oid AND NOT t.tgisinternal AND p.oid = t.tgfoid)
	FROM pg_catalog.pg_class c, pg_catalog.pg_namespace n WHERE c.oid = to_regclass($1) AND n.oid = c.relnamespace`

// writtenTables is the agent's sqlagent.TablesFunc.
func (d *database) writtenTables(ctx context.Context, s *sqlagent.Statement) (tables []sqlagent.Table, err error) {
	for _, t := range sqlagent.PostgreSQLTargets(s.SQL) {
		var foreignKeys string
		err := d.pool.QueryRow(ctx, describeTable, t.Name).
			Scan(&t.Schema, &t.Name, &t.IsView, &t.HasCheck, &t.HasSequence, &foreignKeys, &t.Referenced, &t.Triggers)
		if errors.Is(err, pgx.ErrNoRows) {
			continue
		} else if err != nil {
			return nil, err
		}
		if err := json.Unmarshal([]byte(foreignKeys), &t.ForeignKeys); err != nil {
			return nil, err
		}
		tables = append(tables, t)
	}
	return tables, nil
}

// writtenColumns is the agent's sqlagent.ColumnsFunc. The transaction's locks show which tables it has written,
// directly or indirectly.
func writtenColumns(ctx context.Context, tx *sql.Tx, _ []sqlagent.Table, _ bool) ([]sqlagent.Column, error) {
	return sqlagent.QueryColumns(ctx, tx, `SELECT n.nspname, c.relname, a.attname, k.oid IS NOT NULL
		FROM pg_catalog.pg_class c
		JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
		JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
		LEFT JOIN pg_catalog.pg_constraint k ON k.conrelid = c.oid AND k.contype = 'p' AND a.attnum = ANY (k.conkey)
		WHERE c.oid IN (SELECT relation FROM pg_catalog.pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock')
			AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname <> 'pg_catalog' AND (t.typcategory = 'N' OR k.oid IS NOT NULL)
			AND has_schema_privilege(n.oid, 'USAGE') AND has_column_privilege(c.oid, a.attnum, 'SELECT')
		ORDER BY 1, 2, a.attnum`)
}

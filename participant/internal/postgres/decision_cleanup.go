package postgres

import (
	"context"
	"database/sql"
	"strings"

	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

func (d driver) DecisionCleanup() backend.DecisionCleanup {
	return backend.DecisionCleanup{
		Page: strings.Replace(d.B.Queries.Page, store.OutcomeTable, "assent_local.decision", 1),
		Find: `SELECT txn, scope FROM assent_local.decision WHERE txn >= $1 AND txn <= $2 AND txn < $3
			AND CASE WHEN scope IN ($4, $5) THEN ('x' || substr(txn, 16, 3))::bit(12)::int % $6 = $7 END ORDER BY txn LIMIT $8`,
		FindJoint:   `SELECT txn, scope FROM assent_local.decision WHERE txn > $1 AND txn <= $2 AND scope LIKE $3`,
		NewestJoint: `SELECT txn FROM assent_local.decision WHERE txn < $1 AND scope LIKE $2 ORDER BY txn DESC LIMIT 1`,
		Remove:      removeDecisions, Namesake: d.namesake,
	}
}

func removeDecisions(ctx context.Context, tx *sql.Tx, transactions []string) error {
	_, err := tx.ExecContext(ctx, `DELETE FROM assent_local.decision WHERE txn = ANY (string_to_array($1, ',')) AND committed`,
		strings.Join(transactions, ","))
	return err
}

// namesake implements backend.DecisionCleanup.Namesake. It returns the name of an assent_watermark table in another
// schema, if that table lists this service or the role may not read the table.
func (d driver) namesake(ctx context.Context, tx *sql.Tx) (string, error) {
	type neighbor struct {
		table    string
		readable bool
	}
	var neighbors []neighbor
	var n neighbor
	err := store.ForEachRow(ctx, tx, `SELECT oid::regclass::text,
			has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(oid, 'SELECT') AND NOT row_security_active(oid)
		FROM pg_class WHERE relname = 'assent_watermark' AND relkind = 'r' AND relpersistence <> 't'
			AND oid <> 'assent_watermark'::regclass`,
		nil, []any{&n.table, &n.readable}, func() { neighbors = append(neighbors, n) })
	if err != nil {
		return "", err
	}
	for _, n := range neighbors {
		listed := true
		if n.readable {
			query := `SELECT EXISTS (SELECT FROM ` + n.table + ` WHERE shards = $1 AND shard = $2)` // the server has quoted the name
			if err := tx.QueryRowContext(ctx, query, store.ServiceRows, d.B.FirstScope).Scan(&listed); err != nil {
				return "", err
			}
		}
		if listed {
			return n.table, nil
		}
	}
	return "", nil
}

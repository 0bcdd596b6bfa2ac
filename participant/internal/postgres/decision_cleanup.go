package postgres

import (
	"context"
	"database/sql"
	"strings"

	"github.com/assent-tx/assent/participant/internal/backend"
)

func (d driver) DecisionCleanup() backend.DecisionCleanup {
	return backend.DecisionCleanup{
		Find: `SELECT txn FROM assent_local.decision WHERE txn >= $1 AND txn < $2
			AND CASE WHEN scope = $3 THEN ('x' || substr(txn, 16, 3))::bit(12)::int % $4 = $5 END ORDER BY txn LIMIT $6`,
		Remove: removeDecisions,
	}
}

func removeDecisions(ctx context.Context, tx *sql.Tx, transactions []string) error {
	_, err := tx.ExecContext(ctx, `DELETE FROM assent_local.decision WHERE txn = ANY (string_to_array($1, ','))`, strings.Join(transactions, ","))
	return err
}

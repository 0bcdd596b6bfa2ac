package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

func (d driver) DecisionCleanup() backend.DecisionCleanup {
	return backend.DecisionCleanup{
		Page: strings.Replace(d.B.Queries.Page, store.OutcomeTable, "assent_v1_decision", 1),
		Find: `SELECT txn, scope FROM assent_v1_decision FORCE INDEX (PRIMARY) WHERE txn >= ? AND txn <= ? AND txn < ? AND scope IN (?, ?)
			AND CONV(SUBSTRING(txn, 16, 3), 16, 10) % ? = ? ORDER BY txn LIMIT ?`,
		FindJoint:   `SELECT txn, scope FROM assent_v1_decision FORCE INDEX (PRIMARY) WHERE txn > ? AND txn <= ? AND scope LIKE ?`,
		NewestJoint: `SELECT txn FROM assent_v1_decision FORCE INDEX (PRIMARY) WHERE txn < ? AND scope LIKE ? ORDER BY txn DESC LIMIT 1`,
		Remove:      removeDecisions,
	}
}

// removeDecisions uses a join for the reasons given in Remove: a scan would wait for the marks of open transactions.
func removeDecisions(ctx context.Context, tx *sql.Tx, transactions []string) error {
	keys := make([]string, len(transactions))
	for i, transaction := range transactions {
		keys[i] = fmt.Sprintf("SELECT X'%x' AS txn", transaction)
	}
	_, err := tx.ExecContext(ctx, `/*M! SET STATEMENT sql_safe_updates = 0 FOR */ DELETE /*+ SET_VAR(sql_safe_updates = OFF) */ d
		FROM (`+strings.Join(keys, " UNION ALL ")+`) k STRAIGHT_JOIN assent_v1_decision d FORCE INDEX (PRIMARY) ON d.txn = k.txn
		WHERE d.committed`)
	return err
}

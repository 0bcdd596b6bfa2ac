package sqlagent

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/joint"
)

// RecentMarks implements agent.MarkLister for a database's table of local commits.
func RecentMarks(ctx context.Context, db *sql.DB, table string, limit int) (ids []string, err error) {
	notProbe := fmt.Sprintf(`(scope IS NULL OR length(scope) <> %d)`, len(joint.Scope(joint.Database{})))
	rows, err := db.QueryContext(ctx,
		fmt.Sprintf(`SELECT txn FROM %s WHERE committed AND %s ORDER BY txn DESC LIMIT %d`, table, notProbe, limit))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}

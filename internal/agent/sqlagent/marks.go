package sqlagent

import (
	"context"
	"database/sql"
	"fmt"
)

// RecentMarks implements agent.MarkLister for a database's table of local commits.
func RecentMarks(ctx context.Context, db *sql.DB, table string, limit int) (ids []string, err error) {
	rows, err := db.QueryContext(ctx, fmt.Sprintf(`SELECT txn FROM %s WHERE committed ORDER BY txn DESC LIMIT %d`, table, limit))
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

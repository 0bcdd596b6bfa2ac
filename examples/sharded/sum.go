package sharded

import (
	"context"
	"database/sql"
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent"
)

// Sum returns the sum of all balances in all databases, at one moment.
func (l *Ledger) Sum(ctx context.Context) (total int64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the database transactions
	var snapshots []*sql.Tx
	err = l.Client.Run(ctx, func(attempt context.Context, tx *assent.Tx) error {
		for _, snapshot := range snapshots { // of an earlier attempt
			_ = snapshot.Rollback()
		}
		snapshots = nil
		var locks []assent.Lock
		// Connect first, so that a database outage blocks no writers.
		// Use a fixed order, or two sums can each hold a connection that the other needs.
		for _, service := range slices.Sorted(maps.Keys(l.DBs)) {
			snapshot, err := l.DBs[service].BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true})
			if err != nil {
				return err
			}
			snapshots, locks = append(snapshots, snapshot), append(locks, assent.Shared("account").Of(service))
		}
		if err := tx.Lock(attempt, locks...); err != nil { // writers pause from here until the commit
			return err
		}
		for _, snapshot := range snapshots { // the first query takes the snapshot
			if _, err := snapshot.ExecContext(attempt, `SELECT FROM account LIMIT 0`); err != nil {
				return err
			}
		}
		return nil
	}, assent.WithTimeout(5*time.Second))
	if err != nil {
		return 0, err
	}
	for _, snapshot := range snapshots {
		var sum int64
		if err := snapshot.QueryRowContext(ctx, `SELECT coalesce(sum(balance), 0) FROM account`).Scan(&sum); err != nil {
			return 0, err
		}
		total += sum
	}
	return total, nil
}

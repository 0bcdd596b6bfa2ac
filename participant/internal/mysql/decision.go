package mysql

import (
	"context"
	"database/sql"
	"errors"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

func (d driver) DecisionTable() backend.DecisionTable {
	return backend.DecisionTable{
		Action: localcommit.MySQLCheck, Check: d.checkDecision,
		Committed: `SELECT txn FROM assent_v1_decision WHERE committed AND ` + store.AmongMany,
	}
}

// checkDecision writes the row that it reports. Its commit then waits until that server's log and replica have the row.
func (d driver) checkDecision(ctx context.Context, transaction string) (result localcommit.Result, err error) {
	err = d.B.DB.Transact(ctx, d.B.Bookkeeping, func(tx *sql.Tx) (commit bool, err error) {
		result, err = d.writeDecision(ctx, tx, transaction)
		if IsLockTimeout(err) {
			result, err = localcommit.Open, nil
		}
		return result == localcommit.Committed || result == localcommit.RolledBack, err
	})
	return result, err
}

func (d driver) writeDecision(ctx context.Context, tx *sql.Tx, transaction string) (localcommit.Result, error) {
	var committed bool
	err := tx.QueryRowContext(ctx, `SELECT committed FROM assent_v1_decision WHERE txn = ? FOR UPDATE NOWAIT`, transaction).Scan(&committed)
	if errors.Is(err, sql.ErrNoRows) {
		return d.insertRefusal(ctx, tx, transaction)
	}
	if err != nil {
		return "", err
	}
	_, err = tx.ExecContext(ctx, `UPDATE assent_v1_decision SET checks = checks + 1 WHERE txn = ?`, transaction)
	if committed {
		return localcommit.Committed, err
	}
	return localcommit.RolledBack, err
}

func (d driver) insertRefusal(ctx context.Context, tx *sql.Tx, transaction string) (localcommit.Result, error) {
	switch _, err := tx.ExecContext(ctx, `INSERT INTO assent_v1_decision (txn, committed) VALUES (?, FALSE)`, transaction); {
	case IsError(err, duplicateKey):
		return "", store.ErrRaced
	case err != nil:
		return "", err
	}
	return d.B.Unmarked(ctx, tx, transaction)
}

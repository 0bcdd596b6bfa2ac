package postgres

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
		Action: localcommit.PostgreSQLCheck, Check: d.checkDecision,
		Committed: numbered(`SELECT txn FROM assent_local.decision WHERE committed AND ` + store.AmongMany),
	}
}

// checkDecision takes one statement if the client has committed. Every yes and no comes from confirm, so the server that
// shows the row is the one that waits for its standbys.
func (d driver) checkDecision(ctx context.Context, transaction string) (localcommit.Result, error) {
	const says = `EXISTS (SELECT FROM assent_local.decision WHERE txn = $1 AND committed = $2)`
	if err := d.confirm(ctx, says, transaction, true); !errors.Is(err, store.ErrUnconfirmed) {
		return localcommit.Committed, err
	}
	result, err := d.insertRefusal(ctx, transaction)
	if err != nil || result == localcommit.Open || result == localcommit.Forgotten {
		return result, err
	}
	if err := d.confirm(ctx, says, transaction, false); !errors.Is(err, store.ErrUnconfirmed) {
		return localcommit.RolledBack, err
	}
	return localcommit.Committed, d.confirm(ctx, says, transaction, true) // the client has committed meanwhile
}

// insertRefusal inserts the row that says no. The result is empty if the transaction already has a row.
func (d driver) insertRefusal(ctx context.Context, transaction string) (result localcommit.Result, err error) {
	insert := `INSERT INTO assent_local.decision (txn, committed) SELECT $1::text, FALSE FROM ` + setLockTimeout(duplicateWait) + `
		ON CONFLICT DO NOTHING RETURNING TRUE`
	err = d.B.DB.Transact(ctx, d.B.Bookkeeping, func(tx *sql.Tx) (commit bool, err error) {
		err = tx.QueryRowContext(ctx, insert, transaction).Scan(new(bool))
		switch {
		case err == nil:
			result, err = d.B.Unmarked(ctx, tx, transaction)
		case errors.Is(err, sql.ErrNoRows):
			result, err = "", nil
		case SQLState(err) == lockNotAvailable:
			result, err = localcommit.Open, nil
		}
		return result == localcommit.RolledBack, err
	})
	return result, err
}

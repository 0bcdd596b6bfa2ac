package postgres

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// HoldsSchema creates the table of holds, unless it exists.
//
//go:embed holds.sql
var HoldsSchema string

// holdsState is like factsState.
const holdsState = `SELECT count(c.oid) = 1,
		coalesce(bool_and(has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'INSERT')
			AND has_table_privilege(c.oid, 'UPDATE') AND has_table_privilege(c.oid, 'DELETE')), false),
		coalesce(bool_and(has_schema_privilege(n.oid, 'CREATE')), has_database_privilege(current_database(), 'CREATE'))
			AND NOT EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables)
	FROM pg_catalog.pg_namespace n LEFT JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = 'hold'
	WHERE n.nspname = 'assent_change'`

// holdLockWait is how long expiry waits for a lock. It is longer than a group keeps one.
const holdLockWait = 500 * time.Millisecond

var expirySettings = fmt.Sprintf(`SET LOCAL lock_timeout = %d; SET LOCAL idle_in_transaction_session_timeout = %d; `+
	`SET LOCAL enable_seqscan = off; SET LOCAL jit = off`, holdLockWait.Milliseconds(), sqlagent.GroupIdleLimit.Milliseconds())

func holdTable(db *sql.DB) sqlagent.HoldTable {
	return sqlagent.HoldTable{
		DB: db,
		State: func(ctx context.Context, create bool) (sqlagent.TableState, error) {
			state, err := readHoldsState(ctx, db)
			if state != sqlagent.TableCreatable || !create {
				return state, err
			}
			if _, err := db.ExecContext(ctx, HoldsSchema); isInconclusive(err) { // otherwise the state shows the failure
				return state, err
			}
			return readHoldsState(ctx, db)
		},
		Begin:       func(ctx context.Context) (*sql.Tx, error) { return beginExpiry(ctx, db) },
		IsTransient: func(err error) bool { return isInconclusive(err) || isReadOnly(err) },
	}
}

func readHoldsState(ctx context.Context, db *sql.DB) (sqlagent.TableState, error) {
	var exists, granted, mayCreate bool
	switch err := db.QueryRowContext(ctx, holdsState).Scan(&exists, &granted, &mayCreate); {
	case err == nil && exists && granted:
		return sqlagent.TableUsable, nil
	case err == nil && !exists && mayCreate:
		return sqlagent.TableCreatable, nil
	default:
		return sqlagent.TableUnusable, err
	}
}

func beginExpiry(ctx context.Context, db *sql.DB) (*sql.Tx, error) {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return nil, err
	}
	err = onCleanSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) error {
		conn.PgConn().CustomData()[needsReset] = true // a trigger may run
		return conn.PgConn().Exec(ctx, expirySettings).Close()
	})
	if err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return tx, nil
}

// OverdueHolds is included in the listing of prepared branches.
func (d *database) OverdueHolds() map[string]string { return d.expiry.Overdue() }

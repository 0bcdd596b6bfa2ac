package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/pghandler"
)

// holdLockWait is how long expiry waits for a lock. It is longer than a group keeps its locks.
const holdLockWait = 500 * time.Millisecond

var expirySettings = fmt.Sprintf(`SET LOCAL lock_timeout = %d; SET LOCAL idle_in_transaction_session_timeout = %d; `+
	`SET LOCAL enable_seqscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off`,
	holdLockWait.Milliseconds(), sqlagent.GroupIdleLimit.Milliseconds())

// skipLossCheck turns off the test for a lost table in createHolds. The agent has made that test itself, and may have
// --allow-recreated-tables.
const skipLossCheck = `SELECT set_config('assent.allow_recreated_tables', 'on', TRUE);`

func holdTable(db *sql.DB) sqlagent.HoldTable {
	return sqlagent.HoldTable{
		DB: db,
		State: func(ctx context.Context, create bool) (sqlagent.TableState, error) {
			return tableState(ctx, db, "{hold}", skipLossCheck+createHolds, create)
		},
		Begin:       func(ctx context.Context) (*sql.Tx, error) { return beginExpiry(ctx, db) },
		IsTransient: func(err error) bool { return isInconclusive(err) || isReadOnly(err) },
	}
}

func beginExpiry(ctx context.Context, db *sql.DB) (*sql.Tx, error) {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return nil, err
	}
	err = onCleanSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) error {
		stateOf(conn.PgConn()).needsReset = true // a trigger may run
		return conn.PgConn().Exec(ctx, expirySettings).Close()
	})
	if err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return tx, nil
}

// beginReturn is beginExpiry for a transaction that may fire the user's triggers. If a function could catch a lock timeout,
// a watch takes its place, and ctx must end soon after the transaction. No client waits for this transaction, so it can
// afford to search the catalog.
func (e *engine) beginReturn(ctx context.Context, db *sql.DB) (*sql.Tx, error) {
	tx, err := beginExpiry(ctx, db)
	if err != nil {
		return nil, err
	}
	err = onCleanSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) error {
		if err := noteSettings(ctx, tx, conn.PgConn(), false); err != nil {
			return err
		}
		pg := conn.PgConn()
		key := pghandler.KeyOf(pg)
		text := key.Unlimit()
		if e.schema.refreshed(ctx, pg).noHandlers {
			text += ` WHERE ` + pghandler.Exists
		}
		tag, err := conn.Exec(ctx, text)
		if tag.RowsAffected() > 0 {
			watch := e.worker.Watcher.Watch(key, holdLockWait)
			stateOf(pg).watch = watch
			context.AfterFunc(ctx, func() { watch.Stop() }) // a broken connection does not reach resetSession
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return tx, nil
}

// endReturn precedes the commit of a transaction from beginReturn. On a direct connection, that commit runs the deferred
// triggers, so the watch continues. Behind a pooler, they have run by then, and the commit gives up the session.
func endReturn(ctx context.Context, tx *sql.Tx) error {
	err := cleanSharedSession(ctx, tx, true)
	return cmp.Or(err, onCleanSession(ctx, tx, func(_ context.Context, conn *pgx.Conn) error {
		if state := stateOf(conn.PgConn()); state.throughPooler {
			state.stopWatch()
		}
		return nil
	}))
}

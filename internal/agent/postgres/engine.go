package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// engine implements sqlagent.Engine.
type engine struct {
	worker  *worker
	groups  *pgxpool.Pool // one connection
	schema  schemaCache
	checked checkedTexts
	tables  sqlagent.TablesFunc

	lockTimeout, statementTimeout time.Duration
}

// Tables implements sqlagent.Engine.
func (e *engine) Tables(ctx context.Context, s *sqlagent.Statement) ([]sqlagent.Table, error) {
	return e.tables(ctx, s)
}

// optionalLockWait is how long an optional rehearsal waits for a lock. Other calls for the same keys wait just as long.
const optionalLockWait = 100 * time.Millisecond

// freshSettings returns the statements for a step that resets the settings. The end of the rehearsal undoes them.
func (e *engine) freshSettings(step sqlagent.Step, reset string) string {
	lockTimeout := e.lockTimeout
	if step.Optional {
		lockTimeout = min(lockTimeout, optionalLockWait, e.statementTimeout/2)
	}
	return fmt.Sprintf(`%s; SET LOCAL lock_timeout = %d; SET LOCAL statement_timeout = %d`,
		reset, max(lockTimeout.Milliseconds(), 1), max(e.statementTimeout.Milliseconds(), 1))
}

// MayDefer implements sqlagent.Engine.
func (e *engine) MayDefer() bool { return !e.schema.current().noDeferrable }

// endWork raises the errors of deferred constraints that the commit would raise. For the temporary objects, see
// cleanSharedSession.
const endWork = checkConstraints + "; " + deferConstraints + "; " + discardTemporary

// RunAlone implements sqlagent.Engine.
func (e *engine) RunAlone(ctx context.Context, tx *sql.Tx, locks sqlagent.KeyLocks, steps []sqlagent.Step) ([]sqlagent.Result, error) {
	results := make([]sqlagent.Result, len(steps))
	err := onCleanSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		pg := conn.PgConn()
		if slices.ContainsFunc(steps, sqlagent.Step.NeedsReset) {
			pg.CustomData()[needsReset] = true
		}
		reset := ""
		if slices.ContainsFunc(steps, sqlagent.Step.TouchesSettings) {
			if reset, err = resetStatement(ctx, tx, pg); err != nil {
				return err
			}
		}
		if len(locks) > 0 {
			if _, err := pg.ExecParams(ctx, lockKeys, lockArguments(locks), nil, nil, nil).Close(); err != nil {
				return fmt.Errorf("%w: %w", sqlagent.ErrKeyLocks, err)
			}
		}
		facts := e.schema.current()
		for i, step := range steps {
			if facts.forgetsKeysAt(steps, i) {
				if err := pg.Exec(ctx, forgetKeys).Close(); err != nil {
					return err
				}
			}
			if results[i], err = runStep(ctx, conn, step); err != nil {
				return err
			}
			if step.ResetsSettings {
				if err := pg.Exec(ctx, e.freshSettings(step, reset)).Close(); err != nil {
					return err
				}
			}
		}
		return pg.Exec(ctx, endWork+restoreBeforeEnd(tx, pg)).Close()
	})
	if err != nil {
		return nil, sqlagent.WithCause(e.worker.classify(ctx, tx, err), err)
	}
	return results, nil
}

func runStep(ctx context.Context, conn *pgx.Conn, step sqlagent.Step) (sqlagent.Result, error) {
	return step.Run(func(statement int, r *sqlagent.StatementResult) error {
		if err := checkText(&step.Statements[statement]); err != nil && !step.Control {
			return sqlagent.Reject(sqlagent.ClassStatement, "%v", err)
		}
		return runStatement(ctx, conn, &step.Statements[statement], r)
	})
}

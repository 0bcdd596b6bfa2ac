package postgres

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// engine implements sqlagent.Engine.
type engine struct {
	worker *worker
	groups *pgxpool.Pool // one connection
	schema schemaCache
}

// MayDefer implements sqlagent.Engine.
func (e *engine) MayDefer() bool { return !e.schema.current().noDeferrable }

// endWork reports what the commit would. For the temporary objects, see dropTemporaryObjects.
const endWork = checkConstraints + "; " + deferConstraints + "; " + discardTemporary

// RunAlone implements sqlagent.Engine.
func (e *engine) RunAlone(ctx context.Context, tx *sql.Tx, locks sqlagent.KeyLocks, steps []sqlagent.Step) ([]sqlagent.Result, error) {
	results := make([]sqlagent.Result, len(steps))
	err := onSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		pg := conn.PgConn()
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
		}
		return pg.Exec(ctx, endWork).Close()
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

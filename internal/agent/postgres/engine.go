package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// engine implements sqlagent.Engine.
type engine struct {
	worker  *worker
	groups  *pgxpool.Pool // one connection
	schema  *schemaCache
	checked checkedTexts
	tables  sqlagent.TablesFunc

	lockTimeout, statementTimeout time.Duration
}

// Tables implements sqlagent.Engine.
func (e *engine) Tables(ctx context.Context, s *sqlagent.Statement) ([]sqlagent.Table, error) {
	return e.tables(ctx, s)
}

const (
	// optionalLockWait is how long an optional rehearsal waits for a lock. Other calls for the same keys wait just as long.
	optionalLockWait = 100 * time.Millisecond
	// optionalStatementWait replaces optionalLockWait if a function could catch a lock timeout. It is longer, because it
	// also abandons a rehearsal that is merely slow.
	optionalStatementWait = 400 * time.Millisecond
)

// freshSettings returns the statements for a step that resets the settings. The end of the rehearsal undoes them.
func (e *engine) freshSettings(step sqlagent.Step, reset string, facts schemaFacts) string {
	lock, statement := e.lockTimeout, e.statementTimeout
	switch {
	case step.Optional && facts.noHandlers:
		lock = min(lock, optionalLockWait, statement/2)
	case step.Optional:
		statement = min(statement, optionalStatementWait)
	}
	lockMs := max(lock.Milliseconds(), 1)
	if !facts.noHandlers {
		lockMs = 0
	}
	timeouts := fmt.Sprintf(`SET LOCAL lock_timeout = %d; SET LOCAL statement_timeout = %d`, lockMs, max(statement.Milliseconds(), 1))
	return strings.Join(slices.Concat([]string{reset}, facts.modesAfter(step), []string{timeouts}), "; ")
}

// MayDefer implements sqlagent.Engine.
func (e *engine) MayDefer() bool { return !e.schema.current().noDeferrable }

// endWork raises the errors of deferred constraints that the commit would raise. For the temporary objects, see
// cleanSharedSession.
const endWork = checkConstraints + "; " + deferConstraints + "; " + discardTemporary

// RunAlone implements sqlagent.Engine.
func (e *engine) RunAlone(ctx context.Context, tx *sql.Tx, locks sqlagent.KeyLocks, steps []sqlagent.Step) ([]sqlagent.Result, error) {
	results := make([]sqlagent.Result, len(steps))
	var facts schemaFacts
	err := onCleanSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		pg := conn.PgConn()
		facts = e.schema.refreshed(ctx, pg)
		if slices.ContainsFunc(steps, sqlagent.Step.NeedsReset) {
			stateOf(pg).needsReset = true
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
				if err := pg.Exec(ctx, e.freshSettings(step, reset, facts)).Close(); err != nil {
					return err
				}
			}
		}
		end := append([]string{endWork}, facts.initialModes()...) // the real work may follow a rehearsal
		return pg.Exec(ctx, strings.Join(end, "; ")+restoreBeforeEnd(tx, pg)).Close()
	})
	switch {
	case err == nil:
		return results, nil
	case sqlState(err) == canceled && !facts.noHandlers && len(steps) > 0 && steps[0].Optional: // see optionalStatementWait
		return nil, sqlagent.WithCause(sqlagent.Conflict(sqlagent.ClassLockTimeout, "%s, retryable: %v", canceled, err), err)
	}
	return nil, sqlagent.WithCause(e.worker.classify(ctx, tx, err), err)
}

func runStep(ctx context.Context, conn *pgx.Conn, step sqlagent.Step) (sqlagent.Result, error) {
	return step.Run(func(statement int, r *sqlagent.StatementResult) error {
		if err := checkText(&step.Statements[statement]); err != nil && !step.Control {
			return sqlagent.Reject(sqlagent.ClassStatement, "%v", err)
		}
		return runStatement(ctx, conn, &step.Statements[statement], r)
	})
}

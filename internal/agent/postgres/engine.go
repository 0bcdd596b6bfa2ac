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
	"github.com/assent-tx/assent/internal/sdk/pghandler"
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

// optionalLockWait is how long an optional rehearsal waits for a lock. Other calls for the same keys wait just as long.
const optionalLockWait = 100 * time.Millisecond

// freshSettings returns the statements for a step that resets the settings. The end of the rehearsal undoes them. If they
// lift the lock timeout, freshSettings also returns the watch that takes its place.
func (e *engine) freshSettings(step *sqlagent.Step, reset string, facts schemaFacts) (statements string, watch *pghandler.Watch) {
	wait := e.lockTimeout
	if step.Optional {
		wait = min(wait, optionalLockWait, e.statementTimeout/2)
	}
	limitWaits := fmt.Sprintf(`SET LOCAL lock_timeout = %d`, max(wait.Milliseconds(), 1))
	if !facts.noHandlers {
		key := pghandler.KeyOf(step) // not that of the transaction, so that the watch has no effect after the rehearsal
		limitWaits, watch = key.Unlimit(), e.worker.Watcher.Watch(key, wait)
	}
	limitStatements := fmt.Sprintf(`SET LOCAL statement_timeout = %d`, max(e.statementTimeout.Milliseconds(), 1))
	return strings.Join(slices.Concat([]string{reset}, facts.modesAfter(*step), []string{limitWaits, limitStatements}), "; "), watch
}

// MayDefer implements sqlagent.Engine.
func (e *engine) MayDefer() bool { return !e.schema.current().noDeferrable }

// endWork raises the errors of deferred constraints that the commit would raise. For the temporary objects, see
// cleanSharedSession.
const endWork = checkConstraints + "; " + deferConstraints + "; " + discardTemporary

// RunAlone implements sqlagent.Engine.
func (e *engine) RunAlone(ctx context.Context, tx *sql.Tx, locks sqlagent.KeyLocks, steps []sqlagent.Step) ([]sqlagent.Result, error) {
	results := make([]sqlagent.Result, len(steps))
	var watch *pghandler.Watch
	err := onCleanSession(ctx, tx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		pg := conn.PgConn()
		facts := e.schema.refreshed(ctx, pg)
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
				watch.Stop()
				var settings string
				settings, watch = e.freshSettings(&steps[i], reset, facts)
				if err := pg.Exec(ctx, settings).Close(); err != nil {
					return err
				}
			}
		}
		end := append([]string{endWork}, facts.initialModes()...) // the real work may follow a rehearsal
		return pg.Exec(ctx, strings.Join(end, "; ")+restoreBeforeEnd(tx, pg)).Close()
	})
	if watch.Stop() {
		blameLockWait(err)
	}
	if err == nil {
		return results, nil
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

package assent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// This file has the statements around the function of ReserveFirst.
//
// A function that rolls back may go on writing in a new transaction, which the mark would accept. So the call leaves a
// trace in the transaction before the function runs, and requires that trace before the mark. On MySQL the trace is a
// savepoint. On PostgreSQL it is a local setting, because a savepoint would cost a subtransaction and forbid SET TRANSACTION.

const (
	setTrace     = `SET LOCAL assent.begun = 1`
	requireTrace = `SELECT 1 / length(coalesce(current_setting('assent.begun', true), ''))`
	traceMissing = "22012" // division by zero
)

var errEndedEarly = errors.New(
	"the local transaction has ended early, as when the function commits, rolls back, runs RESET ALL or ignores a deadlock")

// functionError is an error that the application's function has returned.
type functionError struct{ error }

// runWork runs the function, and then the mark.
func (l *firstCall) runWork(ctx context.Context, got *submitted) error {
	onPostgreSQL, known := markDialect(got.Mark.SQL)
	if !known && l.local.Query != nil {
		onPostgreSQL = l.onPostgreSQL(ctx)
	}
	// MySQL's mark requires assent_begun only if autocommit is off, so that savepoint cannot serve as the trace.
	before, mark := []string{`SAVEPOINT assent_begun`, setSubmitted}, l.markOnMySQL
	if onPostgreSQL {
		before, mark = []string{setTrace}, l.markOnPostgreSQL
	}
	if err := l.execAll(ctx, before); err != nil {
		return fmt.Errorf("begin the local transaction: %w", err)
	}
	if err := l.callBeforeCommit(ctx, got); err != nil {
		return &functionError{err}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if l.orderLater && known && !got.Mark.NeedsOrder {
		l.c.unordered.warn()
	}
	return mark(ctx, got)
}

func (l *firstCall) markOnPostgreSQL(ctx context.Context, got *submitted) error {
	checks := []string{requireTrace, checkDeferred}
	if l.local.Query == nil { // leaves the deferred constraints to COMMIT
		checks = []string{requireTrace}
	}
	if !got.Mark.NeedsOrder {
		return l.execOnPostgreSQL(ctx, append(checks, got.Mark.SQL)...)
	}
	if err := l.execOnPostgreSQL(ctx, checks...); err != nil { // a deferred constraint can wait for another transaction
		return err
	}
	if err := l.order(ctx); err != nil {
		return err
	}
	return l.execOnPostgreSQL(ctx, got.Mark.SQL)
}

// execOnPostgreSQL runs statements that follow the function, and explains their failure.
func (l *firstCall) execOnPostgreSQL(ctx context.Context, statements ...string) error {
	if l.local.Query != nil && l.local.ownExec != nil { // the drivers of the built-in adapters take several statements in one round trip
		statements = []string{strings.Join(statements, "; ")}
	}
	err := l.execAll(ctx, statements)
	if err == nil {
		return nil
	}
	switch state := sqlState(err); {
	case state == traceMissing, state == "" && ctx.Err() == nil: // the driver knows that it has ended, or has lost the connection
		return fmt.Errorf("%w: %w", errEndedEarly, err)
	case state == "25P02":
		return fmt.Errorf("%w: %w", errIgnoredByFunction, err)
	case state == "AS011":
		return fmt.Errorf("the function wrote nothing to the database: check that it writes through the given transaction, not the pool, "+
			"and that its write matched a row; use Submit only if there is no local work: %w", err)
	case strings.HasPrefix(state, "23"):
		return fmt.Errorf("check the deferred constraints: %w", err)
	}
	return l.markFailed(err)
}

func (l *firstCall) markOnMySQL(ctx context.Context, got *submitted) error {
	if err := l.local.Exec(ctx, releaseSubmitted); err != nil {
		return fmt.Errorf("%w: %w", errEndedEarly, err)
	}
	if got.Mark.NeedsOrder {
		if err := l.order(ctx); err != nil {
			return err
		}
	}
	if err := l.local.Exec(ctx, got.Mark.SQL); err != nil {
		return l.markFailed(err)
	}
	return nil
}

// markFailed also looks at the time, because a late mark can get a serialization failure in place of AS012.
func (l *firstCall) markFailed(err error) error {
	if sqlState(err) == "AS012" || time.Since(l.readyAt) >= l.allowed {
		return l.tooSlow(err)
	}
	return fmt.Errorf("run the mark for the database of service %q: %w", l.work.Service, err)
}

func (l *firstCall) execAll(ctx context.Context, statements []string) error {
	for _, statement := range statements {
		if err := l.local.Exec(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

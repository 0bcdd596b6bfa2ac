package participant

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
)

// A COMMIT in the service's work would make the outcome row visible, and with it a yes vote for work that is
// incomplete or undecided. On PostgreSQL a cursor WITH HOLD prevents that: COMMIT runs the cursor's query, which
// fails, so the transaction is rolled back. The package closes the cursor after the work, which in turn fails unless
// the transaction is still the same one. The cursor needs no privileges and never outlives its transaction, so it is
// safe behind a pooler.
//
// It cannot stop statements that the service sends after a ROLLBACK, or after a COMMIT whose error it ignored. Those
// autocommit. Only a session setting could reject them, and a pooler would pass that on to other clients.

const (
	commitGuard = "assent_commit_guard"
	// The setting does not exist. Its name is the only part of the error that can explain the cause.
	declareCommitGuard = `DECLARE ` + commitGuard + ` NO SCROLL CURSOR WITH HOLD FOR
		SELECT pg_catalog.current_setting('` + commitGuard + `.only_assent_may_commit_this_transaction')`
	checkCommitGuard = `MOVE 0 IN ` + commitGuard // does not run the query
	closeCommitGuard = `CLOSE ` + commitGuard
)

// commitRejecter is a Preparer that itself rejects every statement that ends a transaction, as the PostgreSQL
// agent's does. It is spared the round trips of the guard.
type commitRejecter interface{ RejectsCommits() }

// usesCommitGuard reports whether the service's work runs with the cursor open.
func (p *Participant) usesCommitGuard() bool {
	_, rejects := p.preparer.(commitRejecter)
	return p.cfg.Dialect.commitGuard && !rejects
}

// forbidCommit makes a commit of tx fail until checkTxOpen or conclude has run. Call it before the service's work.
func (p *Participant) forbidCommit(ctx context.Context, tx *sql.Tx) error {
	if !p.usesCommitGuard() {
		return nil
	}
	if _, err := tx.ExecContext(ctx, declareCommitGuard); err != nil {
		return fmt.Errorf("guard the local transaction: %w", err)
	}
	return nil
}

// checkStillGuarded fails if the work has ended tx. Call it between two functions of the service, because the second
// would then autocommit.
func (p *Participant) checkStillGuarded(ctx context.Context, tx *sql.Tx) error {
	if !p.usesCommitGuard() {
		return nil
	}
	return checkGuard(ctx, tx)
}

func checkGuard(ctx context.Context, tx *sql.Tx) error {
	if _, err := tx.ExecContext(ctx, checkCommitGuard); sqlState(err) != abortedTransaction { // that is left to the vote
		return err
	}
	return nil
}

// postgresTxOpen closes the guard, so it must be called only once, after the work.
func postgresTxOpen(ctx context.Context, tx *sql.Tx, _ string, _ *Call, _ string) (inside bool, err error) {
	_, err = tx.ExecContext(ctx, closeCommitGuard)
	if isCommitGuardError(err) {
		return false, nil
	}
	return err == nil, err
}

// isCommitGuardError reports whether err comes from a commit that the guard rejected, or from a guard that is gone.
func isCommitGuardError(err error) bool {
	state := sqlState(err)
	return (state == undefinedObject || state == invalidCursorName) && strings.Contains(serverMessage(err), commitGuard)
}

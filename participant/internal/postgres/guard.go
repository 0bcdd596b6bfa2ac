package postgres

import (
	"context"
	"database/sql"
	"strings"

	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// A COMMIT in the service's work would make the outcome row visible, and with it a yes vote for work that is
// incomplete or undecided. On PostgreSQL a cursor WITH HOLD prevents that: COMMIT runs the cursor's query, which
// fails, so the transaction is rolled back. The participant closes the cursor after the work, which in turn fails unless
// the transaction is still the same one. The cursor needs no privileges and never outlives its transaction, so it is
// safe behind a pooler.
//
// The cursor cannot stop statements that the service sends after a ROLLBACK, or after a COMMIT whose error it ignored.
// Those statements autocommit. Only a session setting could reject them, and a pooler would pass the setting on to
// other clients.

const (
	commitGuard = "assent_commit_guard"
	// The cursor's query fails because it reads a setting that does not exist. The setting's name is the only part of
	// the error message that can explain the cause.
	declareCommitGuard = `DECLARE ` + commitGuard + ` NO SCROLL CURSOR WITH HOLD FOR
		SELECT pg_catalog.current_setting('` + commitGuard + `.only_assent_may_commit_this_transaction')`
	checkCommitGuard = `MOVE 0 IN ` + commitGuard // does not run the query
	closeCommitGuard = `CLOSE ` + commitGuard
)

// CheckGuard fails if the transaction that declared the commit guard has ended.
func CheckGuard(ctx context.Context, tx *sql.Tx) error {
	// The error of an aborted transaction is ignored here, and is left for the vote to handle.
	if _, err := tx.ExecContext(ctx, checkCommitGuard); SQLState(err) != abortedTransaction {
		return err
	}
	return nil
}

// txOpen closes the guard, so it must be called only once, after the work.
func txOpen(ctx context.Context, tx *sql.Tx, _ string, _ protocol.BranchKey, _ string) (inside bool, err error) {
	_, err = tx.ExecContext(ctx, leaveWork)
	switch {
	case isCommitGuardError(err):
		return false, nil
	case strings.HasPrefix(SQLState(err), integrityClass): // a deferred constraint, which would have failed the commit
		return false, &store.CommitError{Err: err}
	}
	return err == nil, err
}

// isCommitGuardError reports whether err comes from a commit that the guard rejected, or from a guard that is gone.
func isCommitGuardError(err error) bool {
	state := SQLState(err)
	return (state == undefinedObject || state == invalidCursorName) && strings.Contains(ServerMessage(err), commitGuard)
}

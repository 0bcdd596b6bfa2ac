package assent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
)

// This file reports an error of LocalTx.Commit. Such an error does not mean that the transaction has failed: the response
// may have been lost, or the program may have wrapped Commit to run its after-commit hooks.

// statementCompletionUnknown is the only SQLSTATE of class 40 that does not report a rollback.
const statementCompletionUnknown = "40003"

// withOwnCommit sets the Commit of a built-in adapter, and keeps the driver's error apart from that of a wrapper.
func (l LocalTx) withOwnCommit(commit func(context.Context) error) LocalTx {
	var driverErr error
	l.ownCommitErr = func() error { return driverErr }
	l.Commit = func(ctx context.Context) error {
		driverErr = commit(ctx)
		return driverErr
	}
	return l
}

// commitRejected reports whether the server has responded to COMMIT with a constraint violation or a conflict, which
// proves that it has rolled back.
func (l LocalTx) commitRejected() bool {
	if l.ownCommitErr == nil {
		return false
	}
	state := sqlState(l.ownCommitErr())
	return strings.HasPrefix(state, "23") || strings.HasPrefix(state, "40") && state != statementCompletionUnknown
}

// explainCommitError returns the error of a call whose LocalTx.Commit has returned commitErr. t and outcomeErr are the
// results of localCall.outcome.
func (l *localCall) explainCommitError(ctx context.Context, commitErr error, t *Transaction, outcomeErr error) error {
	switch {
	case outcomeErr != nil && l.local.commitRejected():
		return fmt.Errorf("%w; the local COMMIT returned: %w", outcomeErr, commitErr)
	case outcomeErr != nil: // as text, or a retry loop might take the database's error for a rollback
		return fmt.Errorf("%w; the local COMMIT returned: %s", outcomeErr, commitErr.Error())
	case t.Committed(): // an error would make the caller repeat the work
		cmp.Or(l.c.warnings, slog.Default()).WarnContext(ctx, "assent: the local COMMIT returned an error, but the transaction is committed",
			"transaction", l.id, "error", commitErr)
		return nil
	}
	return fmt.Errorf("assent: local COMMIT: %w; %w", commitErr, t.err())
}

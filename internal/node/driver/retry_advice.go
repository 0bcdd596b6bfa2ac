package driver

import (
	"regexp"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// retryableText matches the text by which a PostgreSQL agent's no vote indicates a transient conflict, such as "40001,
// retryable: ". It is needed for agents that predate the vote's "retryable" field, and while the log's level is too low
// to store that field.
var retryableText = regexp.MustCompile(`\b[0-9A-Z]{5}, retryable: `)

// advisesRetry reports whether the client of an aborted transaction should run the same work again. That is the case if
// the transaction conflicted with others, or a participant lost its open database transaction. A transaction with a
// hazard should never be retried, since part of its work may still be in effect.
func advisesRetry(t *txn.Txn) bool {
	if t.Hazard() {
		return false
	}
	switch t.Abort.Reason {
	case reason.Deadlock, reason.Wounded, reason.LockTimeout, reason.TooManyWaiters, reason.ExecuteConflict, reason.ExecutionLost:
		return true
	case reason.VotedNo:
		return t.Abort.Retryable || retryableText.MatchString(t.Abort.Message)
	}
	return false
}

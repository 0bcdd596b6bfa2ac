package driver

import (
	"regexp"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// retryableText marks a conflict in the no vote of PostgreSQL agents that predate the vote's
// "retryable" field. It also works while the log's level cannot store that field.
var retryableText = regexp.MustCompile(`\b[0-9A-Z]{5}, retryable: `)

// advisesRetry reports whether the client of an aborted transaction should run the same work again:
// it conflicted with other transactions, or a participant lost its open local transaction. After a
// hazard it should not, since part of the work may still be in effect.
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

package agentlink

import (
	"context"
	"database/sql"
)

// Enqueue adds commands to the next round trip of tx, whichever statement causes that. They keep their order, and precede
// that statement. If one fails, the server skips the rest of the round trip, and every later use of tx except its rollback
// returns a *QueuedError. A command with KeepPlan must precede all of the user's statements in tx.
type Enqueue = func(ctx context.Context, tx *sql.Tx, commands ...Command) error

// QueuedError is the failure of a queued command, as opposed to that of the statement whose round trip it has shared.
type QueuedError struct{ Err error }

func (e *QueuedError) Error() string { return e.Err.Error() }
func (e *QueuedError) Unwrap() error { return e.Err }

type queuedBeginKey struct{}

// WithQueuedBegin returns a context for BeginTx, with which the agent's driver queues the BEGIN instead of sending it.
func WithQueuedBegin(ctx context.Context) context.Context {
	return context.WithValue(ctx, queuedBeginKey{}, true)
}

// QueuesBegin reports whether ctx comes from WithQueuedBegin.
func QueuesBegin(ctx context.Context) bool { return ctx.Value(queuedBeginKey{}) != nil }

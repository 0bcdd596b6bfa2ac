package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Branch is the part of a transaction that this service executes.
type Branch struct {
	Transaction string // the transaction's id, a UUIDv7
	Number      uint32 // position within the transaction, starting at 1
	// Token is the fencing token of the branch's locks. Later grants compare greater as strings.
	// It may be empty.
	Token      string
	Operations []json.RawMessage // the payloads in order, exactly as received; the same in every phase
	OnePhase   bool              // the branch is prepared and committed in one local transaction

	// Executed is the number of Operations that an Executor has already executed. Prepare must
	// execute the rest. It is set in Prepare and Execute, and is 0 in Commit and Rollback.
	Executed int
}

// Preparer is implemented by a service whose database holds, commits and rolls back prepared work
// itself (see PostgreSQLPrepared and MySQLPrepared). Prepare does a branch's work once, directly on the real rows, as in
// any local transaction. The rules for Handler.Prepare apply, but nothing has to be reserved or undone.
type Preparer interface {
	Prepare(ctx context.Context, tx *sql.Tx, b Branch) (results []json.RawMessage, err error)
}

// Handler is implemented by a service that reserves, confirms and cancels its own work. Each method
// runs in a local transaction that this package begins and ends. A method must do all its work through
// tx and must not end it. It may be run again in a new transaction if the database requires a retry.
// Each method takes effect at most once per branch.
type Handler interface {
	// Prepare validates the operations and reserves what they need, so that Commit cannot fail and
	// Rollback can undo them. Its results are returned to the client.
	//
	// An error created by No is a durable refusal, and ReadOnly means that there is nothing to commit.
	// In both cases the writes to tx are discarded. Any other error is not a vote: the coordinator
	// retries until the transaction times out.
	Prepare(ctx context.Context, tx *sql.Tx, b Branch) (results []json.RawMessage, err error)

	// Commit makes a prepared branch permanent. It cannot refuse, and is retried without limit after
	// an error.
	Commit(ctx context.Context, tx *sql.Tx, b Branch) error

	// Rollback undoes a prepared branch. It is not called for a branch that was never prepared here.
	// It is retried without limit after an error.
	Rollback(ctx context.Context, tx *sql.Tx, b Branch) error
}

// Executor is optionally implemented by a Handler or Preparer. It executes operations one by one
// before the client requests the commit, so that the client gets their results immediately. All
// operations of a branch run in one local transaction, which stays open between calls and in which
// Prepare continues. The executed work is not yet visible to others. It is lost if the connection or
// the process ends or Config.OpenIdle expires, and the branch then votes no.
//
// On SQLite, and if the pool has no more connections than Config.MaxOpenBranches, a branch that is
// idle while others wait is rolled back, and later replayed in a new local transaction. The branch
// votes no unless the replay returns byte-identical results.
type Executor interface {
	// Execute executes b.Operations[b.Executed], which is the last operation, and returns its result,
	// a JSON value or nil. It must do all its work through tx and must not end it.
	//
	// An error created by No refuses the operation and aborts the whole transaction. After any other
	// error the operation's writes are undone, and it may be retried.
	Execute(ctx context.Context, tx *sql.Tx, b Branch) (result json.RawMessage, err error)
}

// ReadOnly is returned by Prepare, together with the results, if the branch only read. The branch
// ends there and receives no commit.
var ReadOnly = errors.New("participant: read only") //nolint:errname,staticcheck // named as a vote, not as an error

// ReadOnlyCommit is like ReadOnly, but commits the local transaction instead of rolling it back.
// Return it only if Prepare wrote nothing, or rolled its writes back to a savepoint. The database then
// keeps track of the reads, so that SERIALIZABLE rejects other transactions that conflict with them.
var ReadOnlyCommit = fmt.Errorf("%w, to be committed", ReadOnly) //nolint:errname,staticcheck // as above

// refusalError is a no vote.
type refusalError struct {
	reason    string
	code      string
	retryable bool
}

func (r *refusalError) Error() string { return r.reason }

// Refused lets other packages recognize a refusal, and reports whether the same work may succeed later.
func (r *refusalError) Refused() (retryable bool) { return r.retryable }

// RefusalCode lets other packages read the code.
func (r *refusalError) RefusalCode() string { return r.code }

// No returns the error with which Prepare votes no, or Execute refuses an operation. The reason is
// shown to the client, truncated to 1,024 bytes.
func No(reason string) error { return refuse(reason, "", false) }

// NoWithCode is like No, and adds a stable code for programs, which clients see as abort.code. A code has
// 1 to 64 ASCII letters, digits, underscores, dots and hyphens. With any other code, the error is a failure
// instead of a refusal.
func NoWithCode(code, reason string) error {
	if err := refusal.CheckCode(code); err != nil {
		return fmt.Errorf("participant.NoWithCode: %w", err)
	}
	return refuse(reason, code, false)
}

// Conflict is like No, for a conflict with other transactions: the same work may succeed in a new
// transaction. From Prepare it is a retryable no vote, which clients see as abort.retry.
func Conflict(reason string) error { return refuse(reason, "", true) }

// AtOperation annotates the refusal err with the index of the refused operation in Branch.Operations. Clients see that
// index as abort.position. Any other error, including one from Conflict, is returned unchanged. Operations and an
// Executor need not call AtOperation.
func AtOperation(index int, err error) error {
	if no, ok := errors.AsType[*refusalError](err); !ok || no.retryable {
		return err
	}
	return &operationError{err, index}
}

// operationError is a refusal of one operation.
type operationError struct {
	error
	index int
}

func (e *operationError) Unwrap() error { return e.error }

// RefusedOperation lets other packages read the index.
func (e *operationError) RefusedOperation() int { return e.index }

// vote returns the no vote for err, which is r or wraps it.
func (r *refusalError) vote(err error) backend.Vote {
	return backend.Vote{Vote: outcome.No, Reason: r.reason, Code: r.code, Position: refusal.PositionOf(err).Index(), Retryable: r.retryable}
}

func refuse(reason, code string, retryable bool) error {
	// Not every database can store a NUL.
	return &refusalError{protocol.Clip(strings.ReplaceAll(reason, "\x00", "\uFFFD"), maxReasonBytes), code, retryable}
}

const maxReasonBytes = 1024

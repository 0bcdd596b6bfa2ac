package store

import (
	"errors"
	"fmt"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

var (
	// ErrBranchBusy means that another call or a prepared transaction holds the branch's row.
	ErrBranchBusy = fmt.Errorf("%w: another call is working on this branch", protocol.ErrOverloaded)
	// ErrOwnBranchOpen means that an application holds the row.
	ErrOwnBranchOpen = fmt.Errorf("%w: the application's local transaction is still open", protocol.ErrOverloaded)
	// ErrUnconfirmed means that the state which a call was about to report was not found on the server that
	// waited for its standbys.
	ErrUnconfirmed = fmt.Errorf("%w: the branch has changed during the call, or the database has failed over", protocol.ErrOverloaded)
	// ErrNoOwnBranches means that the driver has no prepared transactions.
	ErrNoOwnBranches = errors.New("own branches require PostgreSQLPrepared or MySQLPrepared")
	// ErrRaced means that another call changed the branch between two statements. The local
	// transaction had no effect and is retried.
	ErrRaced = errors.New("the branch changed concurrently")
)

// ErrTxEndedEarly means that the local transaction ended while the service was working in it.
var ErrTxEndedEarly = errors.New("the local transaction ended during the service's work, along with its writes: " +
	"caused by RAISE(ROLLBACK), " +
	"ON CONFLICT ROLLBACK, an interrupted statement, a full disk, an ignored deadlock, or a COMMIT or ROLLBACK issued by the service")

// CommitError is an error of the commit itself.
type CommitError struct{ Err error }

func (e *CommitError) Error() string { return e.Err.Error() }
func (e *CommitError) Unwrap() error { return e.Err }

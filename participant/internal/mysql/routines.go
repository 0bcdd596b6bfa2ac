package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"

	"github.com/assent-tx/assent/internal/sdk/routine"
	"github.com/assent-tx/assent/participant/internal/backend"
)

// A routine's error handler catches the errors that only Assent causes, and the work then succeeds without its write. On
// MariaDB, DO f() does the same. So if the account can see such a routine, in any schema:
//
//   - The work runs with its session's own lock timeouts, and the call's deadline ends a wait by killing the session. KILL
//     QUERY would not do, because MariaDB's handlers catch that too.
//   - An XA transaction is refused if its work has tried a statement that the server rejects there, such as COMMIT.
//   - Any other transaction is watched for commits; see lost_row.go.
//
// An agent needs none of that, because it rejects CALL and ends lock waits itself.

var _ backend.WorkShielder = driver{}

// routineCache remembers whether the account can see a routine that may catch an error.
type routineCache struct {
	inTrigger bool // at startup; listing the triggers opens every table on MariaDB, which may wait for a lock
	search    routine.Search
}

// searchTriggers assumes a handler if it cannot read the triggers.
func (m *Server) searchTriggers(ctx context.Context) {
	err := m.db.QueryRowContext(ctx, `/*M! SET STATEMENT lock_wait_timeout = 0 FOR */ SELECT count(*) > 0 FROM information_schema.triggers
		WHERE event_object_schema = DATABASE() AND LOWER(action_statement) REGEXP `+routine.MayCatch).Scan(&m.routines.inTrigger)
	m.routines.inTrigger = m.routines.inTrigger || err != nil
}

func (m *Server) mayCatchErrors(ctx context.Context) (bool, error) {
	if m.routines.inTrigger {
		return true, nil
	}
	return m.routines.search.Found(func(query string, n *int) error { return m.ReadLatest(ctx, n, query) })
}

// liftLockTimeouts undoes a part of sessionSettings. The call's own statements have already locked its row.
const liftLockTimeouts = `SET @@session.innodb_lock_wait_timeout = @assent_innodb_lock_wait_timeout,
	@@session.lock_wait_timeout = @assent_lock_wait_timeout`

// ShieldWork implements backend.WorkShielder.
func (d driver) ShieldWork(ctx context.Context, tx *sql.Tx, work func() error) error {
	if d.B.IsAgent {
		return work()
	}
	switch mayCatch, err := d.server.mayCatchErrors(ctx); {
	case err != nil:
		return err
	case !mayCatch:
		return work()
	}
	if _, err := tx.ExecContext(ctx, liftLockTimeouts); err != nil {
		return fmt.Errorf("lift the lock timeout: %w", err)
	}
	if d.B.Dialect.MayEndTxEarly { // tx is not an XA transaction
		return work()
	}
	before, err := routine.RejectedInXA.Count(ctx, tx)
	if err != nil {
		return err
	}
	failure := work() // it may also be a vote
	after, err := routine.RejectedInXA.Count(ctx, tx)
	switch {
	case FieldsOf(failure).Number != 0: // the server's own error says more
		return failure
	case err != nil:
		return cmp.Or(failure, err)
	case after > before:
		return routine.ErrRejectedInXA
	}
	return failure
}

package mysql

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// ownSession is the value of the session column in an own branch's outcome row. No user-level lock has this name, so the
// agent never kills the application's connection. That connection might be back in its pool when the KILL arrives.
// sdk/sql/mysql.sql depends on the value.
const ownSession = "own"

// rowOwner is the session that wrote a branch's outcome row. The row may be uncommitted.
type rowOwner struct {
	Lock       string // the name of the session's user-level lock; empty if there is no row
	connection uint64
	Alive      bool          // the session still holds its user-level lock
	twoPhase   bool          // the row records a yes vote in a two-phase commit
	Seen       outcome.Stamp // the row's term and token
}

// Orphaned reports whether the session that wrote a two-phase branch's row no longer holds its lock. The branch is then
// committed, prepared or being rolled back. An own branch's row names no lock, so such a branch never counts as orphaned.
func (o rowOwner) Orphaned() bool { return o.twoPhase && !o.Alive && o.Lock != ownSession }

// Evict kills the owner's session, and reports whether that session may still exist on the server.
func (o rowOwner) Evict(ctx context.Context, conn *sql.Conn) (present bool, err error) {
	if present, err = Kill(ctx, conn, o.Lock); err != nil || present {
		return present, err
	}
	// After a server restart, another session may have the same id. The query therefore matches only a killed session.
	err = conn.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM information_schema.processlist WHERE id = ? AND command = 'Killed')`,
		o.connection).Scan(&present)
	return present, err
}

// readOwner returns the owner of a branch's row, or sql.ErrNoRows. tx must run at read uncommitted.
func readOwner(ctx context.Context, tx *sql.Tx, key protocol.BranchKey) (o rowOwner, err error) {
	err = tx.QueryRowContext(ctx, `SELECT session, connection_id, term, token,
			IS_USED_LOCK(CAST(session AS CHAR)) IS NOT NULL, state = 'committed' AND NOT one_phase
			FROM assent_outcome WHERE txn = ? AND branch = ?`,
		key.Transaction, key.Branch).Scan(&o.Lock, &o.connection, &o.Seen.Term, &o.Seen.Token, &o.Alive, &o.twoPhase)
	return o, err
}

// Kill ends the session that holds a user-level lock, and reports whether there was one. A connection id
// alone would not be safe to kill, because the server reuses ids after a restart.
func Kill(ctx context.Context, conn *sql.Conn, lock string) (found bool, err error) {
	var id sql.Null[uint64]
	if err := conn.QueryRowContext(ctx, `SELECT IS_USED_LOCK(?)`, lock).Scan(&id); err != nil || !id.Valid {
		return false, err
	}
	if _, err := conn.ExecContext(ctx, fmt.Sprintf("KILL CONNECTION %d", id.V)); err != nil && !IsError(err, unknownThread) {
		return true, fmt.Errorf("end session %d (every process of a service must use the same account): %w", id.V, err)
	}
	return true, nil
}

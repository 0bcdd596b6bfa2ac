package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Client statements can leave session state that would affect the next transaction, such as a temporary table
// that shadows a real one, or a search path set by a function. This cannot be detected from the statement's
// text, because any function may do it.

// needsReset is the CustomData key that marks a session that has run client statements.
const needsReset = "assent to clean"

const resetTimeout = 10 * time.Second

// resetRole restores what RESET ALL leaves as it is.
const resetRole = `RESET SESSION AUTHORIZATION; RESET ROLE`

// resetSession resets a session to its initial state before it is reused. If it returns false, the pool closes the
// connection.
func resetSession(conn *pgx.Conn) bool {
	pg := conn.PgConn()
	if pg.CustomData()[needsReset] == nil {
		return true
	}
	delete(pg.CustomData(), needsReset)
	ctx, cancel := context.WithTimeout(context.Background(), resetTimeout)
	defer cancel()
	return pg.Exec(ctx, resetRole+`; RESET ALL; CLOSE ALL; UNLISTEN *; SELECT pg_advisory_unlock_all(); DISCARD TEMP`).Close() == nil
}

// dropTemporaryObjects drops temporary objects at the end of a transaction that commits in one phase. Behind a pooler,
// the session passes to other clients as soon as it commits. Prepared transactions do not need this, because
// the server does not let them have temporary objects.
func dropTemporaryObjects(ctx context.Context, conn *pgx.Conn) error {
	if conn.PgConn().CustomData()[throughPooler] == nil {
		return nil
	}
	return conn.PgConn().Exec(ctx, `SET CONSTRAINTS ALL IMMEDIATE; DISCARD TEMP`).Close()
}

package postgres

import (
	"context"
	"database/sql"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Client statements can leave session state that would affect the next transaction, such as a temporary table
// that shadows a real one, or a search path set by a function. This cannot be detected from the statement's
// text, because any function may do it.

const resetTimeout = 10 * time.Second

const (
	// loginSettings resets the session's user and role, which RESET ALL leaves unchanged, and restores the
	// agent's encoding.
	loginSettings = `set_config('session_authorization', NULL, false), set_config('role', NULL, false),
		set_config('client_encoding', 'UTF8', false)`
	resetLogin = `SELECT WHERE num_nulls(` + loginSettings + `) < 0`
	resetAll   = resetSettings + `; ` + resetLogin

	releaseLocks = `SELECT pg_advisory_unlock_all()`
)

// resetSession resets a session to its initial state before it is reused. If it returns false, the pool closes the
// connection.
func resetSession(conn *pgx.Conn) bool {
	pg := conn.PgConn()
	stateOf(pg).stopWatch()
	if !stateOf(pg).needsReset {
		return true
	}
	stateOf(pg).needsReset = false
	ctx, cancel := context.WithTimeout(context.Background(), resetTimeout)
	defer cancel()
	if pooled := stateOf(pg).shared; pooled != nil { // see shared_session.go
		pooled.names.refresh(ctx, pg)
		// Session-level advisory locks survive a rollback, and would block other branches.
		return pg.Exec(ctx, releaseLocks).Close() == nil
	}
	return pg.Exec(ctx, resetAll+`; CLOSE ALL; UNLISTEN *; `+releaseLocks+`; DISCARD TEMP`).Close() == nil
}

// resetStatement returns the statements that restore the settings with which tx began. They are meant for work that is
// rolled back later. The first call of resetStatement for tx must precede the client's statements.
func resetStatement(ctx context.Context, tx *sql.Tx, pg *pgconn.PgConn) (string, error) {
	pooled := stateOf(pg).shared
	if pooled == nil {
		return resetAll, nil
	}
	if err := noteSettings(ctx, tx, pg, true); err != nil {
		return "", err
	}
	return resetAll + "; " + pooled.restoreAll, nil
}

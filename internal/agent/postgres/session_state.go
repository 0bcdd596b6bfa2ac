package postgres

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/sdk/pghandler"
)

// sessionState is what the agent knows about one connection. Only the goroutine that holds the connection uses it.
type sessionState struct {
	serverStart   string         // the time at which the server started, which tells servers apart
	throughPooler bool           // the server session may change between transactions, so it cannot keep prepared statements
	shared        *sharedSession // nil on a direct connection

	queue      commandQueue     // of the current transaction
	needsReset bool             // the session has run client statements since resetSession
	queryingTx *sql.Tx          // the session's transaction, as long as all its statements look like queries
	watch      *pghandler.Watch // outlasts its transaction, and must stop before the session is reused; usually nil

	statements      map[string]string                       // the names of the agent's own prepared statements, by text
	groupStatements map[string]*pgconn.StatementDescription // the statements that groups have prepared, by text
}

func stateOf(pg *pgconn.PgConn) *sessionState {
	const key = "assent"
	state, ok := pg.CustomData()[key].(*sessionState)
	if !ok {
		state = &sessionState{statements: map[string]string{}, groupStatements: map[string]*pgconn.StatementDescription{}}
		pg.CustomData()[key] = state
	}
	return state
}

func (s *sessionState) stopWatch() {
	s.watch.Stop()
	s.watch = nil
}

// preparedName returns the name under which one of the agent's few own statements is prepared in this session. The
// first use costs an extra round trip.
func preparedName(ctx context.Context, pg *pgconn.PgConn, sql string) (string, error) {
	known := stateOf(pg).statements
	if name, ok := known[sql]; ok {
		return name, nil
	}
	name := statementName(sql)
	if _, err := pg.Prepare(ctx, name, sql, nil); err != nil {
		return "", err
	}
	known[sql] = name
	return name, nil
}

// statementName derives the name from the text, because a pooler may have lent the server session to another process.
func statementName(sql string) string {
	digest := sha256.Sum256([]byte(sql))
	return "assent_" + hex.EncodeToString(digest[:16])
}

package mysql

import (
	"context"
	"crypto/sha256"
	"fmt"
)

// MySQL spends more time on parsing and resolving the SDK's guards than on running them, above all if a guard reads the
// views of information_schema. So a session prepares each guard once. Every run still reads every setting and row.
//
// The session uses SQL's PREPARE, because a statement that the driver has prepared cannot share a request with others.

// maxPreparedGuards limits a session's share of max_prepared_stmt_count. A guard's text changes after each restore.
const maxPreparedGuards = 8

// PrepareGuard returns a statement that has the effect of guard. That is guard itself if the server or a proxy has
// refused to prepare it. The session must not be in a transaction, because the error that is ignored here could have
// ended the transaction.
func (s *session) PrepareGuard(ctx context.Context, guard string) string {
	if statement, tried := s.guards[guard]; tried {
		return statement
	}
	if len(s.guards) >= maxPreparedGuards {
		return guard
	}
	// The name depends on the text, so a proxy that mixes up sessions cannot make the server run another guard.
	name := fmt.Sprintf("assent_%.16x", sha256.Sum256([]byte(guard)))
	s.guards[guard] = guard
	if s.exec(ctx, fmt.Sprintf(`SET @assent_guard = _utf8mb4 X'%x'; PREPARE %s FROM @assent_guard`, guard, name)) == nil {
		s.guards[guard] = `EXECUTE ` + name
	}
	return s.guards[guard]
}

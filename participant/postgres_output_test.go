//go:build integration

package participant_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// Behind a pooler, pgx is often set to a mode in which the server sends every column as text.
func TestPostgreSQLWithEscapedBytes(t *testing.T) {
	s := &postgres{Cluster: pgtest.Start(t, "bytea_output = escape")}
	for _, mode := range []string{"cache_statement", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			p := start(t, openPostgres(t, s.database(t)+"&client_encoding=UTF8&default_query_exec_mode="+mode), handlerOnPostgres)
			call := prepareCall(id(1), `"ü\\"`)
			for range 2 { // the repeated call reads the row
				vote(t, p, call, "yes")
			}
			if list := testkit.Value(p.InDoubt(t.Context(), "", 0, 10))(t); len(list) != 1 {
				t.Errorf("in doubt: %+v; want one branch", list)
			}
			finish(t, p, call.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
		})
	}
}

//go:build integration

package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/participant"
)

// The agent and its timeouts work behind PgBouncer in session and transaction mode.
// Statement mode is rejected by name.
func TestPgBouncerWorksExceptInStatementMode(t *testing.T) {
	b := &fixture{Cluster: pgtest.Start(t)}
	for name, settings := range map[string][]string{
		"session":     {"pool_mode = session"},
		"transaction": {"pool_mode = transaction", "default_pool_size = 5"},
		// If the agent sent its timeouts as startup parameters, this setting would silently disable them.
		"ignoring": {"pool_mode = transaction", "ignore_startup_parameters = statement_timeout,lock_timeout,options"},
	} {
		t.Run(name, func(t *testing.T) {
			pooler := b.Bouncer(t, settings...)
			direct := b.database(t)
			through := strings.Replace(direct, fmt.Sprint(":", b.Port, "/"), fmt.Sprint(":", pooler.Port, "/"), 1)
			a, db := start(t, through, func(s *Settings) { s.Isolation = "read committed" }), open(t, direct)

			// More concurrent branches than the pooler has sessions, on every path.
			var wg sync.WaitGroup
			for worker := range 8 {
				wg.Go(func() {
					for i := range 10 {
						id, returning := newID(), ""
						if i%2 == 0 {
							returning = " RETURNING balance"
						}
						p := op(fmt.Sprintf(`{"sql":"UPDATE account SET balance = balance + 1 WHERE id = $1%s","args":[%d],"expect":{"rows":1}}`, returning, worker+1))
						if v, err := a.Prepare(t.Context(), prepareCall(id, p)); err != nil || v.Vote != "yes" {
							t.Errorf("vote = %+v, %v; want yes", v, err)
						} else if o, err := a.Finish(t.Context(), finishCall(id, participant.PhaseCommit)); err != nil || o != participant.OutcomeCommitted {
							t.Errorf("outcome = %s, %v; want committed", o, err)
						}
					}
				})
			}
			wg.Wait()
			if n := queryValue[int](t, db, `SELECT sum(balance) FROM account`); n != 1000+8*10 {
				t.Errorf("the balances sum up to %d", n)
			}
			vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT balance FROM account WHERE id = $1","args":[1]}`)), "read_only", "")

			id, steps := newID(), []string{op(take5), op(`{"sql":"SELECT balance FROM account WHERE id = 1"}`)}
			a.mustExecute(t, executeCall(id, steps[0]), `{"statements":[{"row_count":1}]}`)
			a.mustExecute(t, executeCall(id, steps...), `{"statements":[{"row_count":1,"rows":[{"balance":105}]}]}`)
			vote(t, a, prepareRest(id, 2, steps...), "yes", "")

			vote(t, a, prepareCall(newID(), op(take5)), "no", "55P03") // the prepared branch has the row
			vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT pg_sleep(60)"}`)), "no", "57014")
			vote(t, a, prepareCall(newID(), op(`{"sql":"UPDATE account SET note = pg_sleep(60)::text WHERE id = 2"}`)), "no", "57014")
			finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
			for _, name := range []string{"lock_timeout", "statement_timeout"} { // other clients share the sessions
				if got := queryValue[string](t, open(t, through+"&default_query_exec_mode=exec"), `SELECT current_setting('`+name+`')`); got != "0" {
					t.Errorf("%s = %s is left behind", name, got)
				}
			}
		})
	}
	statements := b.Bouncer(t, "pool_mode = statement")
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if err := tryOpen(ctx, b.Bouncer(t).DSN("postgres")+"&schema=public&pgbouncer=true"); err != nil {
		t.Errorf("Prisma's URL was rejected: %v", err)
	}
	for dsn, want := range map[string]string{
		statements.DSN("postgres"): "pool_mode",
		b.Bouncer(t).DSN("postgres") + "&options=-c%20search_path%3Dpublic": "ALTER ROLE",
		b.Bouncer(t).DSN("postgres") + "&statement_timeout=1000":            "ALTER ROLE",
	} {
		err := tryOpen(ctx, dsn)
		var away *agent.UnreachableError
		if err == nil || !strings.Contains(err.Error(), want) || errors.As(err, &away) {
			t.Errorf("want a permanent error with %q, got %v", want, err)
		}
	}
}

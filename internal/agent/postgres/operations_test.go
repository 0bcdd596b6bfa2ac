//go:build integration

package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func writeOperations(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func declaredOperations(t *testing.T, b *fixture) {
	const file = `
operations:
  debit:
    params: {account: integer, amount: {type: number, scale: 0}}
    locks: ["account/{account}"]
    statements:
      - {sql: "%s", args: [amount, account], expect: {rows: 1, message: no such account}}
  total:
    params: {accounts: "integer[]"}
    statements:
      - {sql: "SELECT sum(balance), current_setting('transaction_isolation') AS level FROM account WHERE id = ANY($1)", args: accounts}
`
	coordinator := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `{"cluster":%q}`, cluster) }))
	t.Cleanup(coordinator.Close)
	dsn, path := b.database(t), filepath.Join(t.TempDir(), "operations.yaml")
	writeOperations(t, path, fmt.Sprintf(file, "UPDATE account SET balance = balance - $1 WHERE id = $2"))
	opened, _ := openAgent(t, dsn, func(all *agent.Settings, s *Settings) { all.Coordinator, s.Operations = coordinator.URL, path })
	a := databaseOf(opened)

	const debit, total = `{"op":"debit","account":"01","amount":5.0}`, `{"op":"total","accounts":[1,"2"]}`
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = opened.Run(ctx) })
	defer running.Wait()
	defer stop()
	testkit.Eventually(t, func() error { // declared operations wait for the registration
		_, err := decode(ctx, a.catalog, "", []byte(debit), 0)
		return err
	})
	vote(t, a, prepareCall(newID(), op(take5)), "no", "--allow-sql")
	id := newID()
	vote(t, a, prepareCall(id, debit), "yes", "")
	finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
	if n := testutil.ToFloat64(a.metrics.fast); n != 1 {
		t.Errorf("%v branches took the fast path, want 1", n)
	}
	if v := vote(t, a, prepareCall(newID(), `{"op":"debit","account":99,"amount":5}`), "no", ""); v.Reason != "no such account" {
		t.Errorf("reason = %q, want the expectation's message", v.Reason)
	}
	if v := vote(t, a, prepareCall(newID(), total), "read_only", ""); !strings.Contains(string(v.Results[0]), `{"sum":195,"level":"read committed"}`) {
		t.Errorf("got %s", v.Results)
	}

	// A branch that has written votes yes, even if a reload has since made its operation a query.
	id = newID()
	a.mustExecute(t, executeCall(id, debit), `{"statements":[{"row_count":1}]}`)
	writeOperations(t, path, fmt.Sprintf(file, "SELECT $1::int + $2::int"))
	testkit.Eventually(t, func() error {
		if op, err := decode(t.Context(), a.catalog, "", []byte(debit), 0); err != nil || !allQueries([]*sqlagent.Operation{op}) {
			return errors.Join(errors.New("the file was not reloaded"), err)
		}
		return nil
	})
	vote(t, a, prepareRest(id, 1, debit), "yes", "")
	finish(t, a, id, participant.PhaseRollback, participant.OutcomeRolledBack)
}

func declaredStatementsAreChecked(t *testing.T, b *fixture) {
	s := &Settings{Connection: agent.Connection{DSN: b.database(t)}}
	s.Operations = filepath.Join(t.TempDir(), "operations.yaml")
	for sql, want := range map[string]string{
		"UPDATE account SET no_column = $1":             `ERROR: column "no_column"`,
		"UPDATE account SET balance = $1 WHERE id = $2": "it has 2 placeholders and 1 args",
		"UPDATE account SET balance = ?":                "? is a MySQL placeholder",
		"COMMIT":                                        "COMMIT is not allowed",
	} {
		writeOperations(t, s.Operations, "operations:\n  a:\n    params: {n: integer}\n    statements:\n      - {args: n, sql: '"+sql+"'}\n")
		a, err := agent.Open(t.Context(), &agent.Settings{Service: "a", Database: s, Coordinator: "http://127.0.0.1:1"}, "http://127.0.0.1:2", nil, slog.New(slog.DiscardHandler))
		if err == nil {
			a.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "line 5: operation a: "+want) {
			t.Errorf("%s: got %v, want %q", sql, err, want)
		}
	}
}

//go:build integration

package mysql

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
)

func withOperations(t *testing.T, text string) option {
	path := filepath.Join(t.TempDir(), "operations.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(_ *agent.Settings, s *Settings) { s.Operations, s.AllowSQL = path, false }
}

func TestDeclaredOperationsRunOnceRegistered(t *testing.T) {
	f := newFixture(t)
	a := f.open(coordinator(t, cluster), withOperations(t, `
operations:
  debit:
    params: {accounts: "integer[]", amount: {type: number, scale: 0}}
    locks: ["account/{accounts}"]
    statements:
      - sql: UPDATE account SET balance = balance - ? WHERE id IN (?);
        args: [amount, accounts]
        expect: {rows: 2, message: no such account}
  others:
    params: {accounts: "integer[]"}
    statements:
      - {sql: "SELECT count(*) AS n FROM account WHERE id NOT IN (?)", args: accounts}
`))
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = a.agent.Run(ctx) }) // declared operations wait for the registration
	defer running.Wait()
	defer stop()
	const debit, others = `{"op":"debit","accounts":["01",2.0],"amount":"5"}`, `{"op":"others","accounts":[]}`
	if v := a.vote(prepareCall(newID(), others), "read_only", ""); len(v.Results) != 1 || !strings.Contains(string(v.Results[0]), `"n":4`) {
		t.Errorf("got %s", v.Results)
	}
	id := newID()
	a.execute(executeCall(id, others))
	a.execute(executeCall(id, others, debit))
	a.vote(prepareRest(id, 2, others, debit, others), "yes", "")
	a.commit(id)
	f.expect("SELECT balance FROM account", "95\n95\n100\n100")
	a.vote(prepareCall(newID(), `{"op":"debit","accounts":[1,99],"amount":5}`), "no", "no such account")
	a.refuses("--allow-sql", withdraw(1, 5))
	if declared := a.Registration("http://agent").Operations; len(declared["debit"].Locks) != 1 {
		t.Errorf("registered %+v", declared)
	}
}

func singleStatements(_ *agent.Settings, s *Settings) { s.NoMultiStatements = true }

func TestReservationsWorkWithSingleStatements(t *testing.T) {
	const operations = `
operations:
  debit:
    locks: [{key: account/1, mode: commute}]
    reserve: [{sql: UPDATE account SET balance = balance - 10 WHERE id = 1}]
    cancel: [{sql: UPDATE account SET balance = balance + 10 WHERE id = 1}]
`
	f := newFixture(t)
	noOrphans := func(s *agent.Settings, _ *Settings) { s.OrphanAfter = time.Hour }
	a := f.open(singleStatements, coordinator(t, cluster), withOperations(t, operations), noOrphans)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = a.agent.Run(ctx) }) // declared operations wait for the registration
	defer running.Wait()
	defer stop()
	if _, err := a.db.ExecContext(t.Context(), "DO 1; DO 2"); !rejectsStatement(err) {
		t.Fatalf("two statements in one request: got %v, want a syntax error", err)
	}
	for _, end := range []func(string){a.commit, a.rollback} {
		id := newID()
		a.vote(prepareCall(id, `{"op":"debit"}`), "yes", "")
		end(id)
	}
	f.expect("SELECT sum(balance) FROM account", "390")
}

func TestDeclaredStatementsAreChecked(t *testing.T) {
	f := newFixture(t, "CREATE TABLE audit (n int) ENGINE=MyISAM")
	for sql, want := range map[string]string{
		"UPDATE account SET no_column = 1 WHERE id IN (?)":   "Error 1054",
		"SELECT user FROM mysql.user WHERE 1 IN (?)":         "Error 1142",
		"DELETE FROM audit WHERE n IN (?)":                   `it writes or joins table`,
		"DELETE FROM account WHERE id = $1":                  "$1 is a PostgreSQL placeholder",
		"DELETE FROM account WHERE id = ?":                   "args[0] is a list",
		"DELETE FROM account WHERE id IN (?) OR balance = ?": "it has 2 placeholders",
	} {
		f.rejects("line 5: operation a: "+want, withOperations(t, "operations:\n  a:\n    params: {ids: 'integer[]'}\n    statements:\n      - {args: ids, sql: '"+sql+"'}\n"))
	}
}

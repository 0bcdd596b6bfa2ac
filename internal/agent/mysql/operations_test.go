//go:build integration

package mysql

import (
	"context"
	"log/slog"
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

func TestFunctionUnderSharedKeysIsAWrite(t *testing.T) {
	f := newFixture(t, "CREATE FUNCTION Pay() RETURNS int READS SQL DATA BEGIN UPDATE account SET balance = 0; RETURN 1; END")
	var path string
	file := withOperations(t, `
operations:
  pay: {locks: [{key: k, mode: shared}], statements: [{sql: SELECT pay()}]}
  count: {locks: [{key: k, mode: shared}], statements: [{sql: SELECT count(*) FROM account}]}
`)
	a := f.open(file, func(_ *agent.Settings, s *Settings) { path = s.Operations })
	if declared := a.Registration("http://agent").Operations; !declared["pay"].Writes || declared["count"].Writes {
		t.Errorf("registered %+v", declared)
	}
	s := &Settings{Connection: agent.Connection{DSN: f.dsn}}
	s.Operations, s.Isolation = path, "read committed"
	report, err := s.CheckOperations(t.Context(), slog.New(slog.DiscardHandler))
	if err != nil || len(report.Suspicions) != 1 || !strings.HasPrefix(report.Suspicions[0], "operation pay counts as a write") {
		t.Errorf("the check reports %+v, %v", report, err)
	}
}

func TestDeletedRowsAreNeverOmitted(t *testing.T) {
	f := newFixture(t)
	take := func(id string) string {
		return op(stmt("DELETE FROM account WHERE id = ? RETURNING repeat('x', 200000) AS body", id))
	}
	reason := "the rows that it has deleted cannot be returned"
	if !f.server.MariaDB {
		reason = "Error 1064" // MySQL has no RETURNING
	}
	f.open().vote(prepareCall(newID(), take("1"), take("2"), take("3")), "no", reason)
	f.expect("SELECT count(*) FROM account", "4")
}

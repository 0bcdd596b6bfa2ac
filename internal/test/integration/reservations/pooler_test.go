//go:build integration

package reservations

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// Every statement here fails, or finds no row, without the settings that the pooler gives its one server session.
const pooledFile = `
operations:
  take: {take: stock.items, by: id}
  pay:
    params: {amount: integer}
    locks: [payments]
    example: {amount: 1}
    reserve: [{sql: "SELECT wander() FROM account WHERE id = 1 AND current_setting('app.region') = 'north'", expect: {rows: 1}}]
    confirm: [{sql: "UPDATE account SET balance = balance + $1 WHERE id = 1 AND current_user = 'clerk'", args: amount, expect: {rows: 1}}]
    cancel: []
  slow:
    locks: [slow]
    reserve: [{sql: "SELECT pg_sleep(0.3), wander()"}]
    confirm: [{sql: "UPDATE account SET held = held + 1 WHERE id = 1", expect: {rows: 1}}]
    cancel: []
  prepared:
    locks: [prepared]
    statements: [{sql: "UPDATE account SET held = held + wander() WHERE id = 2 RETURNING held", expect: {rows: 1}}]
`

func TestSettingsOfPoolerSurvive(t *testing.T) {
	t.Parallel()
	c := pgtest.Start(t)
	testkit.NoError(t, c.SQL(t.Context(), "postgres", "CREATE ROLE clerk", "CREATE DATABASE shop OWNER clerk"))
	const configure = "SET search_path = sales; SET work_mem = 7777; SET lock_timeout = 4321; " +
		"SET app.tenant = acme; SET app.region = north; SET ROLE clerk"
	pooler := c.Bouncer(t, "pool_mode = transaction", "default_pool_size = 1",
		"[databases]", fmt.Sprintf("shop = host=127.0.0.1 port=%d user=postgres connect_query='%s'", c.Port, configure))
	db, err := sql.Open("pgx", pooler.DSN("shop")+"&default_query_exec_mode=exec")
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	d := &database{t, "postgres", pooler.DSN("shop"), db}
	d.exec("CREATE SCHEMA sales")
	d.withAccounts().exec(
		"CREATE TABLE stock (id int PRIMARY KEY, items int NOT NULL)", "INSERT INTO stock VALUES (1, 10)",
		"CREATE POLICY tenant ON account USING (current_setting('app.tenant') = 'acme')",
		"ALTER TABLE account ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
		"CREATE FUNCTION wander() RETURNS int LANGUAGE plpgsql AS 'BEGIN SET IntervalStyle = iso_8601; RETURN 1; END'")
	expectSettings := func(after string) {
		t.Helper()
		var got string
		err := db.QueryRow(`SELECT string_agg(current_setting(name), ' ') FROM unnest(
			'{search_path,work_mem,lock_timeout,statement_timeout,app.tenant,app.region,role,IntervalStyle}'::text[]) name`).Scan(&got)
		if want := "sales 7777kB 4321ms 0 acme north clerk postgres"; err != nil || got != want {
			t.Fatalf("after %s, the application has the settings %q, %v; want %q", after, got, err, want)
		}
	}
	if report := d.check(pooledFile); len(report.Problems) > 0 {
		t.Errorf("--check: %q", report.Problems)
	}
	in := d.start(pooledFile)
	expectSettings("the start")
	for _, payload := range []string{takes(1, 1), takes(1, 1), `{"op":"pay","amount":5}`, `{"op":"slow"}`, `{"op":"prepared"}`} {
		call := in.accepts(payload)
		expectSettings("the prepare of " + payload)
		in.commit(call)
		expectSettings("the commit of " + payload)
	}
	together := []*participant.Call{prepare(`{"op":"pay","amount":1}`), prepare(`{"op":"pay","amount":2}`)}
	in.overHTTP().send(together, always(`200 {"vote":"yes"`))
	expectSettings("a group")
	d.expectAccount(1, 105, 1)
	d.expectAccount(2, 100, 1)
}

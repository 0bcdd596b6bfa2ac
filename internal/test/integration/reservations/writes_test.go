//go:build integration

package reservations

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// withPay creates the function pay, which writes, and the function fee, which only reads.
func (d *database) withPay() {
	const pay = "UPDATE account SET balance = balance - n WHERE id = 1"
	if d.kind == "postgres" {
		d.exec("CREATE FUNCTION pay(n numeric) RETURNS int LANGUAGE sql AS '"+pay+" RETURNING 1'",
			"CREATE FUNCTION fee(n numeric) RETURNS numeric LANGUAGE sql STABLE AS 'SELECT n / 100'")
		return
	}
	d.dsn = strings.Replace(d.dsn, "app", "root", 1) // to run the functions
	// A server with a binary log demands a characteristic such as READS SQL DATA, and does not enforce it.
	d.exec("CREATE FUNCTION pay(n decimal(9, 3)) RETURNS int READS SQL DATA BEGIN "+pay+"; RETURN 1; END",
		"CREATE FUNCTION fee(n decimal(9, 3)) RETURNS decimal(9, 3) READS SQL DATA RETURN n / 100")
}

func writtenNumbersNeedAScale(_ *testing.T, d *database) {
	d.withPay()
	d.exec("CREATE TABLE entry (id int PRIMARY KEY, amount numeric(12, 2), level double precision, note varchar(20))")
	const unscaled, numeric = "is a number without a scale", "is a .*, but the database reads it as a number"
	type operation struct{ kind, setting, sql, value, problem string }
	operations := []operation{
		{"number", "", "UPDATE entry SET level = $1", "0.5", unscaled},
		{"number", "", "SELECT id, abs(pay($1)) FROM account", "0.5", unscaled},
		{`"number[]"`, "", "DELETE FROM entry WHERE amount " + d.either("= ANY($1)", "IN ($1)"), "[0.5]", unscaled},
		{"number", "", "SELECT id FROM entry WHERE amount > round($1)", "0.5", ""},
		{"number", "writes: false,", "SELECT fee($1)", "0.5", ""},
		{"number", "", "SELECT fee($1)", "0.5", unscaled}, // even a STABLE function may call one that writes
		{"{type: number, scale: 2}", "", "UPDATE entry SET amount = $1", `"19.99"`, ""},
		{"{type: number, scale: 400}", "", "UPDATE entry SET level = $1", "5.551115123125783e-17", ""},
		{"string", "", "UPDATE entry SET note = $1", `"0.005"`, ""},
		{"string", "", "SELECT id FROM entry WHERE amount > $1", `"0.005"`, ""},
	}
	if d.kind == "postgres" { // only PostgreSQL describes placeholders
		d.exec("CREATE DOMAIN price AS numeric(12, 2)", "CREATE TABLE offer (id int PRIMARY KEY, prices price[], place point)")
		operations = append(operations, []operation{
			{"string", "", "UPDATE entry SET amount = amount + $1", `"0.005"`, numeric},
			{"string", "", "SELECT pay($1)", `"0.005"`, numeric},
			{"json", "", "UPDATE entry SET amount = amount + $1", "0.005", numeric},
			{`"string[]"`, "", "UPDATE offer SET prices = $1", `["0.005"]`, numeric},
			{"string", "", "UPDATE entry SET amount = $1::float8", `"0.005"`, numeric},
			{"string", "", "UPDATE entry SET amount = $1::float4", `"0.005"`, numeric},
			{"string", "", "UPDATE entry SET amount = $1::money", `"0.005"`, numeric},
			{"string", "", "UPDATE entry SET level = $1::text::float8", `"NaN"`, ""},
			{"{type: number, scale: 400}", "", "UPDATE entry SET level = $1", `"52.520008"`, ""},
			{"string", "", "UPDATE offer SET place = $1", `"(52.52,13.405)"`, ""},
		}...)
	}
	file, problems := "operations:\n", []string(nil)
	for i, op := range operations {
		name := fmt.Sprintf("op%02d", i)
		file += fmt.Sprintf("  %s: {%s params: {n: %s}, locks: [k], reserve: [{sql: %q, args: [n]}], confirm: [], cancel: []}\n", name, op.setting, op.kind, op.sql)
		if op.problem != "" {
			problems = append(problems, fmt.Sprintf(`problem: line %d: parameter "n" of %s %s`, i+2, name, op.problem))
		}
	}
	d.expectReport(file, problems...)
	in := d.start(file)
	for i, op := range operations {
		call := prepare(fmt.Sprintf(`{"op":"op%02d","n":%s}`, i, op.value))
		switch {
		case op.problem == "":
			in.commit(in.vote(call, "yes"))
		case strings.Contains(op.kind, "[]"):
			in.vote(call, "no .* is disabled: .*"+op.problem+`.*type: "number\[\]", scale: 2`)
		default:
			in.vote(call, "no .* is disabled: .*"+op.problem+".*type: number, scale: 2")
		}
	}
	d.expectAccount(1, 100, 0)
}

func operationFollowsItsFunction(t *testing.T, d *database) {
	d.withPay()
	in := d.start(`operations: {quote: {params: {n: number}, locks: [{key: k, mode: shared}], reserve: [{sql: SELECT fee($1), args: [n]}]}}`)
	const quote = `{"op":"quote","n":0.005}`
	in.commit(in.vote(prepare(quote), "yes"))
	d.exec("ALTER FUNCTION fee VOLATILE")
	poller.Eventually(t, func() error {
		call := prepare(quote)
		v, err := retried(t, call, in.Prepare)
		testkit.NoError(t, err)
		if in.rollBack(call); !strings.Contains(v.Reason, "if the function fee only reads") {
			return fmt.Errorf("the vote is %+v", v)
		}
		return nil
	})
}

func deletedRowsAreReturnedOrKept(_ *testing.T, d *database) {
	if d.kind == "mysql" && d.number("SELECT version() LIKE '%MariaDB%'") == 0 {
		d.expectReport(`operations: {take: {reserve: [{sql: DELETE FROM account RETURNING id}], cancel: []}}`, "problem: .*Error 1064")
		return // MySQL cannot return deleted rows
	}
	d.exec("CREATE TABLE job (id int PRIMARY KEY, size int)", "INSERT INTO job VALUES (1, 200000), (2, 200000), (3, 200000)")
	const rest = `, args: [id]}], confirm: [], cancel: []}`
	in := d.start(`
operations:
  take: {params: {id: integer}, locks: ["job/{id}"], reserve: [{sql: "DELETE FROM job WHERE id = $1 RETURNING repeat('x', size) AS body"` + rest + `
  read: {params: {id: integer}, locks: ["job/{id}"], reserve: [{sql: "SELECT repeat('x', size) AS body FROM job WHERE id = $1"` + rest)
	job := func(op string, id int) string { return fmt.Sprintf(`{"op":%q,"id":%d}`, op, id) }
	in.vote(prepare(job("read", 1), job("take", 2), job("take", 3)), `no operations\[1\]: .*rows that it has deleted`)
	d.expect("SELECT count(*) FROM job", "3")
	in.commit(in.vote(prepare(job("read", 1), job("read", 2), job("read", 3), job("take", 99)), `yes \[\]$`))
	in.commit(in.vote(prepare(job("take", 1), job("take", 2)), `yes .*xxx`))
	d.expect("SELECT count(*) FROM job", "1")
}

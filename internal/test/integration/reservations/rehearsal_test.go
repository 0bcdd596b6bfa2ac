//go:build integration

package reservations

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var rehearsalCases = cases{
	"a rehearsal that meets a lock":    rehearsalThatMeetsALockDoesNotRefuse,
	"rehearsals can be turned off":     rehearsalsCanBeTurnedOff,
	"a capped row is always rehearsed": cappedRowIsAlwaysRehearsed,
	"a cap leaves no gaps in numbers":  capLeavesNoGapsInNumbers,
	"a strict check compares numbers":  strictCheckComparesNumbers,
	"a check finds indirect writes":    checkFindsIndirectWrites,
	"a check names harmful rehearsals": checkNamesHarmfulRehearsals,
}

func rehearsalThatMeetsALockDoesNotRefuse(t *testing.T, d *database) {
	const file = bank + `
  note:
    params: {memo: string}
    locks: [note]
    reserve: [{sql: "SELECT 1"}]
    confirm: [{sql: "UPDATE note SET memo = $1", args: memo}]
`
	const fits, tooLong = `{"op":"note","memo":"rent"}`, `{"op":"note","memo":"rental"}`
	d.exec("CREATE TABLE note (id int PRIMARY KEY, memo varchar(4))", "INSERT INTO note VALUES (1, '')")
	in := d.start(file, "--lock-timeout=1s")
	other, err := d.db.Begin()
	testkit.NoError(t, err)
	defer other.Rollback() //nolint:errcheck // it has normally ended
	_, err = other.Exec("UPDATE note SET memo = 'x'")
	testkit.NoError(t, err)
	c := in.vote(prepare(debit(1, 30), fits), "yes")
	d.expectAccount(1, 70, 30)
	in.vote(prepare(fits, fits), "no .*(?i:lock)") // operations that share a key must pass
	testkit.NoError(t, other.Rollback())
	in.commit(c)
	d.expect("SELECT memo FROM note", "rent")
	in.vote(prepare(tooLong), "no")
}

// shipping has a confirm that needs another branch's row, and draws a number.
func shipping(setting string) string {
	return bank + `
  ship:
    params: {id: integer}
    locks: ["order/{id}"]
    ` + setting + `
    reserve: [{sql: "SELECT 1"}]
    confirm: [{sql: "INSERT INTO shipment (order_id) VALUES ($1)", args: id}]
`
}

func (d *database) withShipments() {
	d.exec("CREATE TABLE orders (id int PRIMARY KEY)", "CREATE TABLE shipment (n serial, order_id int, PRIMARY KEY (n), "+
		"FOREIGN KEY (order_id) REFERENCES orders (id)"+d.either(" DEFERRABLE INITIALLY DEFERRED", "")+")")
}

func rehearsalsCanBeTurnedOff(_ *testing.T, d *database) {
	d.withShipments()
	ship := func(id int) string { return fmt.Sprintf(`{"op":"ship","id":%d}`, id) }
	for i, in := range []*instance{d.start(shipping("rehearse: false")), d.start(shipping(""), "--no-rehearsals")} {
		c := in.vote(prepare(credit(1, i+1), ship(i)), "yes")
		d.exec(fmt.Sprintf("INSERT INTO orders VALUES (%d)", i))
		in.commit(c)
		d.expect("SELECT max(n) FROM shipment", fmt.Sprint(i+1))
	}
	const advice = "no .*(?i:foreign key).*add rehearse: false"
	d.start(shipping("")).vote(prepare(ship(9)), advice)
	d.start(shipping("rehearse: true"), "--no-rehearsals").vote(prepare(ship(9)), advice)

	sharesKey := d.start(shipping("rehearse: false"))
	if v, err := retried(d.t, prepare(ship(9), ship(9)), sharesKey.Prepare); err != nil || v.Vote != "no" || strings.Contains(v.Reason, "rehearse:") {
		d.t.Errorf("operations that share a key: vote = %+v, %v; want a no without advice that cannot help", v, err)
	}
}

func cappedRowIsAlwaysRehearsed(_ *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, balance int CHECK (balance <= 100))", "INSERT INTO wallet VALUES (1, 0)",
		"CREATE TABLE total (id int PRIMARY KEY, balance int)", "INSERT INTO total VALUES (1, 0)", "CREATE TABLE receipt (n serial, PRIMARY KEY (n))")
	const operation = `
  %[1]s:
    params: {amount: integer}
    locks: [%[1]s]
    reserve: [{sql: "SELECT 1"}]
    confirm: [{sql: "UPDATE %[1]s SET balance = balance + $1 WHERE id = 1", args: amount}, {sql: "INSERT INTO receipt VALUES (DEFAULT)"}]
`
	file := bank + fmt.Sprintf(operation, "wallet") + fmt.Sprintf(operation, "total")
	const capped, uncapped = `{"op":"wallet","amount":60}`, `{"op":"total","amount":60}`
	in := d.start(file)
	in.commit(in.vote(prepare(capped), "yes"))
	in.vote(prepare(capped), "no .*(?i:constraint)")
	d.start(file, "--no-rehearsals").vote(prepare(capped), "yes")

	in.commit(in.vote(prepare(uncapped), "yes"))
	in.commit(in.vote(prepare(uncapped), "yes"))
	d.expect("SELECT count(*) FROM receipt a, receipt b WHERE b.n = a.n + 1", "1") // the last one needed no rehearsal
}

func capLeavesNoGapsInNumbers(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, balance int CHECK (balance <= 100))", "INSERT INTO wallet VALUES (1, 0)",
		"CREATE TABLE invoice (n serial, PRIMARY KEY (n))", "CREATE TABLE latest (n bigint NOT NULL)", "INSERT INTO latest VALUES (0)",
		"CREATE TABLE line (n "+d.either("int", "bigint unsigned")+" NOT NULL, FOREIGN KEY (n) REFERENCES invoice (n))")
	const (
		add     = `{sql: "UPDATE wallet SET balance = balance + 20 WHERE id = 1"}`
		invoice = `{sql: "INSERT INTO invoice VALUES (DEFAULT)"}`
		rebate  = `{sql: "UPDATE wallet SET balance = balance + 40 WHERE EXISTS (SELECT 1 FROM invoice)"}`
		latest  = `{sql: "UPDATE latest SET n = (SELECT max(n) FROM invoice)"}` // fails without an invoice
	)
	line := `{sql: "INSERT INTO line VALUES (` + d.either("lastval()", "LAST_INSERT_ID()") + `)"}`
	operation := func(name string, confirm ...string) string {
		return fmt.Sprintf("\n  %[1]s: {locks: [%[1]s], reserve: [{sql: SELECT 1}], confirm: [%s]}", name, strings.Join(confirm, ", "))
	}
	in := d.start(bank + operation("last", add, invoice) + operation("first", invoice, line, latest, add) +
		operation("add", add) + operation("bill", invoice, line) + operation("rebate", invoice, rebate))
	for _, names := range []string{"last", "first", "bill add"} {
		var payloads []string
		for name := range strings.FieldsSeq(names) {
			payloads = append(payloads, `{"op":"`+name+`"}`)
		}
		in.commit(in.vote(prepare(payloads...), "yes")) // its first rehearsal is complete
		d.exec("UPDATE wallet SET balance = 40", "DELETE FROM line", "DELETE FROM invoice")
		for range 3 {
			in.commit(in.vote(prepare(payloads...), "yes"))
		}
		t.Log(names)
		d.expect("SELECT max(n) - min(n) FROM invoice", "2")
		in.vote(prepare(payloads...), `no .*confirm\[[03]\].*(?i:constraint)`)
		d.exec("UPDATE wallet SET balance = 0")
	}
	// This update needs the invoice, so only a complete rehearsal can protect the cap.
	for range 2 {
		in.commit(in.vote(prepare(`{"op":"rebate"}`), "yes"))
	}
	in.vote(prepare(`{"op":"rebate"}`), `no .*confirm\[1\].*(?i:constraint)`)
}

// tenants chooses a schema in reserve. Its argument is what confirm begins with.
const tenants = bank + `
  pay:
    params: {tenant: string, amount: integer, padding: {type: string, default: ""}}
    example: {tenant: acme, amount: 5}
    locks: ["{tenant}/wallet"]
    reserve:
      - &enter {sql: "SELECT set_config('search_path', $1 || ', public', true)", args: tenant}
      - {sql: "SELECT 1 FROM wallet", expect: {rows: 1}}
    confirm: [%s{sql: "UPDATE wallet SET balance = balance + $1", args: amount, expect: {rows: 1}}]
  enter:
    locks: [acme/wallet]
    reserve: [&acme {sql: "SELECT set_config('search_path', 'acme', true)"}]
    confirm: [*acme]
  inherit:
    locks: [acme/wallet]
    reserve: [{sql: "SELECT 1 FROM wallet", expect: {rows: 1}}]
    confirm: [{sql: "UPDATE wallet SET balance = balance + 1", expect: {rows: 1}}]
  read_as_guest:
    locks: [acme/wallet]
    reserve: [{sql: "SELECT set_config('role', 'pg_monitor', true)"}]
    confirm: [` + computedSetting + `{sql: "UPDATE acme.wallet SET balance = balance"}]
`

// computedSetting keeps the agent from noticing that a confirm lacks a setting, which would disable the operation.
const computedSetting = `{sql: "SELECT set_config('app.' || 'other', '', true)"}, `

func phasesRunUnderTheirOwnSettings(_ *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (balance int CHECK (balance < 50))", "CREATE SCHEMA acme", "CREATE TABLE acme.wallet AS SELECT 0 AS balance")
	careless, careful := fmt.Sprintf(tenants, computedSetting), fmt.Sprintf(tenants, "*enter, ")
	const pay, payMuch = `{"op":"pay","tenant":"acme","amount":5}`, `{"op":"pay","tenant":"acme","amount":60}`
	const unused = "problem: .*parameter padding"
	d.expectReport(fmt.Sprintf(tenants, ""), "problem: .*confirm of pay lacks the set_config\\('search_path'", unused,
		"problem: .*pay: the example fails in confirm")
	d.expectReport(careful, unused)

	d.exec("INSERT INTO wallet VALUES (0)")
	in := d.start(careless)
	in.vote(prepare(payMuch), "no .*check constraint")
	in.vote(prepare(alone(payMuch)), "no .*check constraint")
	onePhase := prepare(payMuch)
	onePhase.OnePhase = true
	in.vote(onePhase, "yes")
	in.commit(in.vote(prepare(`{"op":"read_as_guest"}`, `{"op":"read_as_guest"}`), "yes"))
	stuck := in.vote(prepare(pay), "yes")

	d.exec("DELETE FROM wallet")
	in.commit(in.vote(prepare(`{"op":"enter"}`, `{"op":"inherit"}`), "yes"))
	d.start(careful).expectRepair(stuck, outcome.Repair{Decision: outcome.Commit}, outcome.Retried)
	d.expect("SELECT balance FROM acme.wallet", "66")
}

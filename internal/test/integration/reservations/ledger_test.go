//go:build integration

package reservations

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var ledgerCases = cases{
	"two instances do not overdraw a sum":    twoInstancesDoNotOverdraw,
	"decisions take the key locks":           decisionsTakeKeyLocks,
	"a locked payer does not stop its payee": lockedPayerDoesNotStopPayee,
	"a number between two that fit":          numberBetweenProvenOnesIsRefused,
	"a value that a decision cannot take":    unfitValueIsRefused,
	"operations on an exclusive key":         exclusiveOperationsSeeEachOther,
	"generated keys stay in their branch":    generatedKeysStayInTheirBranch,
	"a decision finds the row it reserved":   decisionFindsItsRow,
}

// either returns the text for the database's kind.
func (d *database) either(postgres, mysql string) string {
	if d.kind == "mysql" {
		return mysql
	}
	return postgres
}

// withEntries creates a ledger whose balances are sums, and returns its file. The pause lets other debits overtake.
func (d *database) withEntries() string {
	d.exec("CREATE TABLE entry (txn varchar(36), leg int, owner varchar(20), amount int, posted int, PRIMARY KEY (txn, leg))")
	return bank + `
  take:
    params: {owner: string, amount: integer, padding: {type: string, default: ""}}
    locks: [{key: "owner/{owner}", mode: commute}]
    reserve:
      - {sql: "SELECT 1 FROM entry WHERE owner = lower($1) HAVING coalesce(sum(amount), 0) + $2 <= 100", args: [owner, amount], expect: {rows: 1}}
      - {sql: "SELECT ` + d.either("pg_sleep", "sleep") + `(0.003)"}
      - {sql: "INSERT INTO entry VALUES ($1, $2, lower($3), $4, 0)", args: [assent.transaction, assent.position, owner, amount]}
    confirm:
      - {sql: "UPDATE entry SET posted = 1 WHERE txn = $1 AND leg = $2", args: [assent.transaction, assent.position], expect: {rows: 1}}
    cancel:
      - {sql: "DELETE FROM entry WHERE txn = $1 AND leg = $2", args: [assent.transaction, assent.position], expect: {rows: 1}}
`
}

func take(owner string, amount int) string {
	return fmt.Sprintf(`{"op":"take","owner":%q,"amount":%d}`, owner, amount)
}

// alone makes a payload too large for a group.
func alone(payload string) string {
	return `{"padding":"` + strings.Repeat("x", 40<<10) + `",` + payload[1:]
}

func twoInstancesDoNotOverdraw(_ *testing.T, d *database) {
	file := d.withEntries()
	instances := []*instance{d.start(file), d.start(file)}
	for round := range 9 {
		concurrently(4, func(i int) {
			payload := take(fmt.Sprint([]string{"ann", "Ann", "ANN", "anN"}[i], round), 100)
			if i < 2*(round%3) {
				payload = alone(payload)
			}
			instances[i%2].vote(prepare(payload), "(yes|no .*expected 1 rows)")
		})
	}
	d.expect("SELECT concat(count(*), ' of ', count(DISTINCT owner)) FROM entry", "9 of 9")
}

// The test locks the key itself, and thereby pins the bucket and the locks that all releases must share.
func decisionsTakeKeyLocks(t *testing.T, d *database) {
	file := d.withEntries()
	reserver, other := d.start(file), d.start("")
	waiting := d.either("SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'advisory' AND query_start < now() - interval '0.1s'",
		"SELECT count(*) > 0 FROM information_schema.processlist WHERE info LIKE 'INSERT%reservation:lock%'")
	for _, test := range []struct {
		name   string
		end    func(*participant.Call)
		record string // what becomes of the record's member "locks"
	}{
		{"confirm in a group", reserver.commit, "locks"},
		{"cancel alone", other.rollBack, "locks"},
		{"confirm of a record from 0.5.0", other.commit, "other"},
	} {
		c := reserver.vote(prepare(take("Ann", 1)), "yes")
		d.exec(fmt.Sprintf("UPDATE assent_outcome SET operations = "+d.either("replace(encode(operations, 'escape'), 'locks', '%s')::bytea",
			"replace(operations, 'locks', '%s')")+" WHERE txn = '%s'", test.record, c.Transaction))
		holder, err := d.db.Begin()
		testkit.NoError(t, err)
		_, err = holder.Exec(d.either("SELECT pg_advisory_xact_lock(1634954868, 3237)", // owner/ann
			"UPDATE assent_outcome SET term = term + 0 WHERE txn = 'reservation:lock' AND branch = 3237"))
		testkit.NoError(t, err)
		running, ended := context.WithCancel(t.Context())
		go func() {
			defer ended()
			test.end(c)
		}()
		for waits := false; !waits && err == nil; {
			err = d.db.QueryRowContext(running, waiting).Scan(&waits)
		}
		d.expect("SELECT count(*) FROM entry WHERE posted = 0", "1")
		if err := errors.Join(err, holder.Rollback()); err != nil {
			t.Errorf("%s did not wait for its key: %v", test.name, err)
		}
		<-running.Done()
	}
}

// On a busy machine, a call can leave its group before it reaches the locked row. The test then tries again.
func lockedPayerDoesNotStopPayee(t *testing.T, d *database) {
	in := d.start(bank)
	for range 6 {
		holder, err := d.db.Begin()
		testkit.NoError(t, err)
		_, err = holder.Exec("UPDATE account SET held = held + 0 WHERE id = 1")
		testkit.NoError(t, err)
		giveUp := time.AfterFunc(10*time.Second, func() { _ = holder.Rollback() })
		before := in.counter("group_fallbacks")
		var transfer sync.WaitGroup
		transfer.Go(func() { in.commit(in.vote(prepare(debit(1, 1), credit(2, 1)), "yes")) })
		for poll := time.Tick(10 * time.Millisecond); in.counter("group_fallbacks") == before && !t.Failed(); {
			<-poll
		}
		for range 20 {
			in.commit(in.vote(prepare(credit(2, 1)), "yes"))
		}
		stillLocked := giveUp.Stop()
		_ = holder.Rollback()
		transfer.Wait()
		if stillLocked {
			return
		}
	}
	t.Error("the payee's credits waited for the payer's row")
}

// If the session forgot its sequences before each call, each would skip a hundred keys.
func cachedKeysAreNotWasted(_ *testing.T, d *database) {
	d.exec("CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY (CACHE 100))")
	in := d.start(bank + `
  order: {reserve: [{sql: INSERT INTO orders DEFAULT VALUES}], cancel: []}
`)
	for range 20 {
		in.vote(prepare(`{"op":"order"}`), "yes")
	}
	d.expect("SELECT count(DISTINCT id / 100) < 20 FROM orders", "true")
}

func decisionFindsItsRow(_ *testing.T, d *database) {
	in := d.start(d.withEntries())
	first := in.vote(prepare(take("ann", 1), take("ann", 1)), "yes")
	second := in.vote(prepare(take("ann", 1), take("ann", 1)), "yes")
	in.rollBack(first)
	d.start("").commit(second)
	d.expect("SELECT concat(min(txn), max(txn), sum(leg), sum(posted)) FROM entry", second.Transaction+second.Transaction+"12")
}

func unfitValueIsRefused(_ *testing.T, d *database) {
	d.exec("CREATE TABLE note (memo varchar(4), day date, n smallint)")
	in := d.start(bank + `
  note:
    params: {memo: {type: string, default: null}, day: {type: string, default: null}, n: {type: integer, default: 1}}
    reserve: [{sql: "SELECT count(*) AS notes FROM note"}]
    confirm: [{sql: "INSERT INTO note (memo, n) VALUES ($1, $2)", args: [memo, n]}]
    cancel: [{sql: "INSERT INTO note (day) VALUES ($1)", args: day}]
`)
	for members, phase := range map[string]string{
		`"memo":"rent\u0000"`: "confirm", `"memo":"rental"`: "confirm", `"n":32768`: "confirm", `"n":-32769`: "confirm", `"day":"2027-02-29"`: "cancel",
	} {
		in.vote(prepare(`{"op":"note","memo":"rent","day":"2027-02-28"}`), `yes .*"notes":0`)
		in.vote(prepare(`{"op":"note","n":32767}`), "yes")
		for range 2 {
			in.vote(prepare(debit(1, 1), `{"op":"note",`+members+`}`), `no operations\[1\].`+phase+`\[0\]`)
			in.vote(prepare(`{"op":"note",`+members+`}`), `no operations\[0\].`+phase+`\[0\]`)
		}
	}
	d.expect("SELECT count(*) FROM note", "0")
	d.expectAccount(1, 100, 0)
}

func numberBetweenProvenOnesIsRefused(_ *testing.T, d *database) {
	d.exec("CREATE TABLE loan (id int PRIMARY KEY, months int CHECK (months IN (3, 12)))", "INSERT INTO loan VALUES (2, 3)")
	in := d.start(bank + `
  lend:
    params: {id: integer, months: integer}
    reserve: [{sql: "SELECT 1 FROM loan WHERE id = $1", args: id}]
    confirm: [{sql: "UPDATE loan SET months = $1 WHERE id = $2", args: [months, id]}]
  extend:
    params: {months: integer}
    reserve: [{sql: "SELECT 1 FROM loan WHERE months <= $1", args: months}]
    confirm: [{sql: "UPDATE loan SET months = $1", args: months}]
`)
	in.vote(prepare(`{"op":"extend","months":3}`), "yes")
	in.vote(prepare(`{"op":"extend","months":12}`), "yes")
	in.vote(prepare(`{"op":"extend","months":5}`), "no .*(?i:constraint)")
	const lend = `{"op":"lend","id":%d,"months":%d}`
	in.vote(prepare(fmt.Sprintf(lend, 2, 3)), "yes")
	in.vote(prepare(fmt.Sprintf(lend, 2, 12)), "yes")
	in.vote(prepare(fmt.Sprintf(lend, 1, 5)), "yes") // it changes no row, so it proves nothing
	in.vote(prepare(fmt.Sprintf(lend, 2, 5)), "no .*(?i:constraint)")
}

func exclusiveOperationsSeeEachOther(_ *testing.T, d *database) {
	in := d.start(bank + `
  capped:
    params: {amount: integer, padding: {type: string, default: ""}}
    locks: [account/1]
    reserve: [{sql: "SELECT balance FROM account WHERE id = 1 AND balance + $1 <= 200", args: amount, expect: {rows: 1, message: over the cap}}]
    confirm: [{sql: "UPDATE account SET balance = balance + $1 WHERE id = 1", args: amount}]
  leg:
    params: {amount: integer}
    locks: [account/2]
    reserve: [{sql: "UPDATE account SET held = held + $1 WHERE id = 2", args: amount}]
    cancel: []
    confirm: [{sql: "SELECT 1 FROM account WHERE id = 2 AND held = 0", expect: {rows: 1, message: not balanced}}]
`)
	in.commit(in.vote(prepare(`{"op":"leg","amount":5}`, `{"op":"leg","amount":-5}`), "yes"))
	in.vote(prepare(`{"op":"leg","amount":5}`, `{"op":"leg","amount":5}`), "no not balanced")
	const small, large = `{"op":"capped","amount":10}`, `{"op":"capped","amount":60}`
	in.vote(prepare(large, large), "no over the cap")
	in.vote(prepare(large, alone(large)), "no over the cap")
	in.vote(prepare(credit(1, 60), large), "no over the cap")
	onePhase := prepare(large, large)
	onePhase.OnePhase = true
	in.vote(onePhase, "no over the cap")
	c := in.vote(prepare(small, large), `yes .*"balance":100.*"balance":100`)
	d.expectAccount(1, 100, 0)
	in.commit(c)
	d.expectAccount(1, 170, 0)
}

// The confirm's first insert generates no key. PostgreSQL then has none to return, and MySQL returns 0.
func generatedKeysStayInTheirBranch(t *testing.T, d *database) {
	lastKey := d.either("currval('orders_id_seq')", "last_insert_id()")
	d.exec("CREATE TABLE orders (id serial PRIMARY KEY, n int)", "CREATE TABLE payment (of_order bigint)")
	file := bank + `
  order:
    locks: [{key: orders, mode: commute}]
    reserve: [&order {sql: "INSERT INTO orders (n) VALUES (1)"}]
    cancel: []
  own:
    confirm: [*order, {sql: "SELECT 1 FROM orders WHERE id = ` + lastKey + `", expect: {rows: 1}}]
  pay:
    params: {padding: {type: string, default: ""}}
    locks: [{key: orders, mode: commute}]
    confirm: [{sql: "INSERT INTO payment VALUES (0)"}, {sql: "INSERT INTO payment VALUES (READ)"}]
`
	for _, read := range []string{lastKey, d.either("last_key()", "0")} {
		if read != lastKey { // the file does not show it
			d.exec(d.either("CREATE FUNCTION last_key() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN "+lastKey+"; END $$",
				"CREATE TRIGGER link BEFORE INSERT ON payment FOR EACH ROW SET NEW.of_order = "+lastKey))
		}
		in := d.start(strings.Replace(file, "READ", read, 1))
		in.commit(in.vote(prepare(`{"op":"own"}`), "yes"))
		var accepted atomic.Int64
		concurrently(8, func(i int) {
			in.vote(prepare(`{"op":"order"}`), "yes")
			c := prepare(`{"op":"pay"}`)
			if i == 0 {
				c = prepare(alone(`{"op":"pay"}`))
			}
			if v, _ := retried(t, c, in.Prepare); v.Vote == "yes" {
				accepted.Add(1)
				in.commit(c)
			}
		})
		if got, want := fmt.Sprint(accepted.Load()), d.either("0", "8"); got != want {
			t.Errorf("with %s, %s payments were accepted, want %s", read, got, want)
		}
		d.expect("SELECT count(*) FROM payment WHERE of_order <> 0", "0")
		in.stop()
	}
}

func newTriggerCannotReadAnotherKey(_ *testing.T, d *database) {
	d.exec("CREATE TABLE orders (id serial)", "CREATE TABLE payment (of_order bigint)")
	in := d.start(bank + `
  order: {reserve: [{sql: INSERT INTO orders DEFAULT VALUES}], cancel: []}
  pay: {reserve: [{sql: INSERT INTO payment DEFAULT VALUES}], cancel: []}
`)
	in.vote(prepare(`{"op":"order"}`), "yes")
	d.exec("CREATE FUNCTION link() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.of_order = currval('orders_id_seq'); RETURN NEW; END $$",
		"CREATE TRIGGER link BEFORE INSERT ON payment FOR EACH ROW EXECUTE FUNCTION link()")
	in.vote(prepare(`{"op":"pay"}`), "no .*not yet defined")
}

func sequenceValuesStayInTheirBranch(_ *testing.T, d *database) {
	d.exec("CREATE SEQUENCE ids", "CREATE TABLE orders (id bigint PRIMARY KEY)", "CREATE TABLE payment (of_order bigint)")
	in := d.start(bank + `
  order:
    params: &padded {padding: {type: string, default: ""}}
    reserve:
      - {sql: "INSERT INTO orders VALUES (NEXTVAL(ids))"}
      - {sql: "SELECT 1 FROM orders WHERE id = LASTVAL(ids)", expect: {rows: 1}}
    confirm: []
    cancel: []
  pay: {params: *padded, reserve: [{sql: "INSERT INTO payment VALUES (LASTVAL(ids))"}], confirm: [], cancel: []}
`)
	const order, pay = `{"op":"order"}`, `{"op":"pay"}`
	for _, payload := range []string{order, pay, alone(order), alone(pay)} {
		in.vote(prepare(payload), "yes")
	}
	d.expect("SELECT count(*) FROM payment JOIN orders ON id = of_order", "0")
}

func journalIsCheckedAsAWhole(t *testing.T, d *database) {
	d.exec("CREATE TABLE leg (amount int)", `CREATE FUNCTION balanced() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		IF (SELECT sum(amount) FROM leg) <> 0 THEN RAISE 'not balanced'; END IF; RETURN NULL; END $$`,
		"CREATE CONSTRAINT TRIGGER balanced AFTER INSERT ON leg DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION balanced()")
	in, other := d.start(bank+`
  post: {params: {amount: integer}, confirm: [{sql: "INSERT INTO leg VALUES ($1)", args: amount}]}
`), d.start("")
	const plus, minus = `{"op":"post","amount":5}`, `{"op":"post","amount":-5}`
	in.vote(prepare(plus), "no ERROR: not balanced")
	other.commit(in.vote(prepare(plus, minus), "yes"))
	c := in.vote(prepare(plus, minus), "yes")
	d.exec("UPDATE leg SET amount = 1")
	_, err := other.Finish(t.Context(), decision(c, participant.PhaseCommit))
	if want := "the confirm of post failed: ERROR: not balanced"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("commit: %v, want %q", err, want)
	}
	d.expect("SELECT count(*) FROM leg", "2")
}

//go:build integration

package reservations

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// swallowing skips its credit to account 2 after any error.
const swallowing = `CREATE OR REPLACE FUNCTION credit() RETURNS bool LANGUAGE plpgsql AS
	$$ BEGIN UPDATE account SET balance = balance + 30 WHERE id = 2; RETURN true; EXCEPTION WHEN OTHERS THEN RETURN false; END $$`

// withCredit creates credit without a handler, and a trigger function that calls it.
func (d *database) withCredit() {
	d.exec(`CREATE FUNCTION credit() RETURNS bool LANGUAGE sql AS 'UPDATE account SET balance = balance + 30 WHERE id = 2 RETURNING true'`,
		`CREATE FUNCTION on_change() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM credit(); RETURN NULL; END'`)
}

// lockPayee locks account 2 until release is called.
func (d *database) lockPayee() (release func()) {
	tx, err := d.db.Begin()
	testkit.NoError(d.t, err)
	release = func() { _ = tx.Rollback() }
	d.t.Cleanup(release)
	_, err = tx.Exec("SELECT FROM account WHERE id = 2 FOR UPDATE")
	testkit.NoError(d.t, err)
	return release
}

// While the payee's row stays locked, no phase that credits it can succeed, even directly after the function has gained its handler.
func functionsCannotSwallowLockTimeouts(t *testing.T, d *database) {
	d.withCredit()
	d.exec("CREATE TABLE item (id int PRIMARY KEY, stock int NOT NULL)", "INSERT INTO item VALUES (1, 10)",
		"CREATE TRIGGER pay AFTER UPDATE ON item FOR EACH ROW EXECUTE FUNCTION on_change()")
	const file = `
operations:
  early: {locks: [early], reserve: [{sql: "SELECT credit()"}], confirm: [], cancel: []}
  late: {locks: [late], confirm: [{sql: "SELECT credit()"}], rehearse: false}
  buy: {take: item.stock, by: id, acknowledge: [pay]}
`
	flags := []string{"--lock-timeout=200ms", "--statement-timeout=1h"}
	refused := func(payload string) func(*instance, *participant.Call) {
		return func(in *instance, _ *participant.Call) { in.vote(prepare(payload), "no .*retryable") }
	}
	attempts := []func(*instance, *participant.Call){
		refused(`{"op":"early"}`),
		refused(`{"op":"buy","id":1,"amount":1}`),
		func(in *instance, late *participant.Call) {
			if outcome, err := in.Finish(context.WithoutCancel(t.Context()), decision(late, participant.PhaseCommit)); err == nil {
				t.Errorf("the confirm is %s without its row", outcome)
			}
		},
	}
	for i, attempt := range attempts {
		d.exec(`CREATE OR REPLACE FUNCTION credit() RETURNS bool LANGUAGE sql AS 'SELECT true'`)
		in := d.start(file, flags...)
		late := in.accepts(`{"op":"late"}`)
		d.exec(swallowing)
		release := d.lockPayee()
		attempt(in, late) // the agent has yet to notice the handler
		attempt(in, late)
		release()
		in.commit(late)
		d.expectAccount(2, 100+30*(i+1), 0)
	}
}

// A function would turn the lock timeout of a rehearsal into an error of its own.
func rehearsalHidesItsLockTimeout(_ *testing.T, d *database) {
	d.exec(`CREATE FUNCTION credit() RETURNS void LANGUAGE plpgsql AS
		$$ BEGIN UPDATE account SET balance = balance + 30 WHERE id = 2; EXCEPTION WHEN OTHERS THEN RAISE 'no credit'; END $$`)
	in := d.start(`
operations:
  late: {locks: [late], confirm: [{sql: "SELECT credit()"}], rehearse: true}
`)
	release := d.lockPayee()
	late := in.accepts(`{"op":"late"}`)
	release()
	in.commit(late)
	d.expectAccount(2, 130, 0)
}

// A rehearsal is skipped if it waits for a lock, but not if it is merely slow.
func slowRehearsalStillRefuses(_ *testing.T, d *database) {
	d.exec(swallowing, "CREATE TABLE memo (body varchar(3))")
	in := d.start(`
operations:
  note:
    params: {body: string}
    locks: [memo]
    confirm: [{sql: "SELECT pg_sleep(0.5)"}, {sql: "INSERT INTO memo VALUES ($1)", args: [body]}]
`, "--statement-timeout=1h")
	in.vote(prepare(`{"op":"note","body":"too long"}`), "no .*too long for type")
}

func expiryHidesItsLockTimeout(t *testing.T, d *database) {
	d.withShop()
	d.withCredit()
	in := d.start(heldShop, "--statement-timeout=1h")
	in.commits(buy("hold", "cart/1", 1, 4))
	d.exec(swallowing, "CREATE TRIGGER refund AFTER UPDATE ON item FOR EACH ROW EXECUTE FUNCTION on_change()")
	release := d.lockPayee()
	d.age("true")
	poller.Await(t, "the hold is postponed or returned", func() bool {
		return d.number("SELECT count(*) FROM "+d.holdTable()+" WHERE due_at = expires_at") == 0
	})
	release()
	d.awaitHolds(0)
	d.expectAccount(2, 130, 0)
}

// Behind a pooler, the expiry shares its server session with the application.
func expiryRestoresSettings(t *testing.T, d *database) {
	d.withShop()
	in := d.start(heldShop)
	in.commits(buy("hold", "cart/1", 1, 4))
	d.exec(`CREATE FUNCTION wander() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN SET IntervalStyle = iso_8601; RETURN NULL; END'`,
		"CREATE TRIGGER wander AFTER UPDATE ON item FOR EACH ROW EXECUTE FUNCTION wander()")
	d.age("true")
	d.awaitHolds(0)
	application, err := sql.Open("pgx", d.dsn+"&default_query_exec_mode=exec")
	testkit.NoError(t, err)
	defer application.Close()
	// Open transactions occupy different server sessions.
	const sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'assent agent%'"
	for range d.number(sessions) {
		tx, err := application.Begin()
		testkit.NoError(t, err)
		defer func() { _ = tx.Rollback() }()
		var style string
		if err := tx.QueryRow("SHOW IntervalStyle").Scan(&style); err != nil || style != "postgres" {
			t.Errorf("the application's IntervalStyle is %s, %v", style, err)
		}
	}
}

// A trigger that is deferrable, but initially immediate, fires at the end of its statement in every call of a group.
func immediateConstraintsStayImmediate(_ *testing.T, d *database) {
	d.withCredit()
	d.exec("CREATE TABLE sale (n int)",
		"CREATE TABLE card (account int REFERENCES account INITIALLY DEFERRED)",
		"CREATE CONSTRAINT TRIGGER pay AFTER INSERT ON sale DEFERRABLE FOR EACH ROW EXECUTE FUNCTION on_change()")
	const phase = `[{sql: "INSERT INTO card SELECT max(id) + 1 FROM account"},
      {sql: "INSERT INTO account SELECT max(id) + 1, 0, 0 FROM account"}, {sql: "INSERT INTO sale VALUES (1)"},
      {sql: "SELECT 1 / (balance = 100 + 30 * (SELECT count(*) FROM sale))::int FROM account WHERE id = 2"}]`
	in := d.start(`
operations:
  sell:
    locks: [{key: sales, mode: commute}]
    rehearse: true
    reserve: ` + phase + `
    confirm: ` + phase + `
    cancel: []
`)
	in.untilGrouped(func() { concurrently(8, func(int) { in.commits(`{"op":"sell"}`) }) })
	if n := in.counter("group_fallbacks"); n >= in.counter("grouped_calls") {
		d.t.Errorf("%v calls have left their groups", n)
	}
}

func temporaryTablesStayInTheirCall(_ *testing.T, d *database) {
	d.exec(`CREATE FUNCTION fill() RETURNS bigint LANGUAGE plpgsql SET client_min_messages = warning AS $$ BEGIN
		CREATE TEMP TABLE IF NOT EXISTS cart (n int) ON COMMIT DROP; INSERT INTO cart VALUES (1);
		RETURN (SELECT count(*) FROM cart); END $$`)
	in := d.start(`
operations:
  fill: {params: {id: integer}, locks: ["cart/{id}"], reserve: [{sql: "SELECT fill() AS lines"}], confirm: [], cancel: []}
`)
	in.untilGrouped(func() {
		concurrently(10, func(i int) { in.vote(prepare(fmt.Sprintf(`{"op":"fill","id":%d}`, i)), `yes .*"lines":1}`) })
	})
}

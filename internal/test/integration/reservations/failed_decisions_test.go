//go:build integration

package reservations

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var failedDecisionCases = cases{
	"a failed confirm refuses later payers": failedConfirmRefusesLaterPayers,
	"a failed cancel refuses later payers":  failedCancelRefusesLaterPayers,
	"other failures start no rehearsals":    otherFailuresStartNoRehearsals,
}

func TestFailedDecisionsOnPostgres(t *testing.T) {
	postgresServer(t, false).runEach(t, failedDecisionCases)
}

func TestFailedDecisionsOnMySQL(t *testing.T) { mysqlServer(t).runEach(t, failedDecisionCases) }

func (s server) runEach(t *testing.T, all cases) {
	for name, run := range all {
		t.Run(name, func(t *testing.T) { run(t, s(t)) })
	}
}

// topUps has two operations that each draw a number in their confirm, so the gaps in those numbers count the rehearsals.
const topUps = `
operations:
  top_up: {changes: [{give: account.balance, by: {account: id}, acknowledge: [reject]}, {append: entry, values: [account]}]}
  note: {append: note, values: [account]}
`

func topUp(account int) string {
	return fmt.Sprintf(`{"op":"top_up","account":%d,"amount":1}`, account)
}

func (d *database) withNumberedRows() {
	for _, table := range []string{"entry", "note"} {
		d.exec("CREATE TABLE " + table + " (n serial, account int NOT NULL, PRIMARY KEY (n))")
	}
}

// expectNoRehearsal commits a payload twice. Without a rehearsal, its rows in the table get consecutive numbers.
func (d *database) expectNoRehearsal(in *instance, table, payload string) {
	d.t.Helper()
	in.commits(payload)
	first := d.number("SELECT max(n) FROM " + table)
	in.commits(payload)
	d.expect("SELECT max(n) FROM "+table, fmt.Sprint(first+1))
}

// withFreezing adds a trigger that rejects a credit to an account in the table frozen. Freezing does not change the catalog,
// so the agent learns of it only from a statement that fails.
func (d *database) withFreezing() {
	d.exec("CREATE TABLE frozen (id int PRIMARY KEY)")
	body := "BEGIN IF NEW.balance > OLD.balance AND EXISTS (SELECT 1 FROM frozen WHERE id = NEW.id) THEN " +
		d.either("RAISE 'frozen'; END IF; RETURN NULL; END", "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'frozen'; END IF; END")
	if d.kind == "postgres" {
		d.exec("CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$" + body + "$$")
	}
	d.exec("CREATE TRIGGER reject AFTER UPDATE ON account FOR EACH ROW " + d.either("EXECUTE FUNCTION reject()", body))
}

func failedConfirmRefusesLaterPayers(_ *testing.T, d *database) {
	const note = `{"op":"note","account":1}`
	d.withNumberedRows()
	d.withFreezing()
	in := d.start(topUps)
	in.commits(topUp(1), note)
	d.exec("INSERT INTO frozen VALUES (1)")
	stuck := in.accepts(topUp(1), note)
	in.cannotEnd(stuck, participant.PhaseCommit, "frozen")

	in.vote(prepare(topUp(1)), "no .*frozen")
	in.commits(topUp(2))
	in.vote(prepare(topUp(1)), "no .*frozen") // the other account's rehearsal has proved nothing
	d.expectNoRehearsal(in, "note", note)

	d.exec("DELETE FROM frozen")
	in.commit(stuck)
	in.commits(topUp(1))
	d.expectAccount(1, 103, 0)
}

func failedCancelRefusesLaterPayers(_ *testing.T, d *database) {
	d.withFreezing()
	in := d.start(bank)
	in.commits(debit(1, 5))
	d.exec("INSERT INTO frozen VALUES (1)")
	in.cannotEnd(in.accepts(debit(1, 5)), participant.PhaseRollback, "frozen")
	in.vote(prepare(debit(1, 5)), "no .*cancel.*frozen")
	d.expectAccount(1, 90, 5)
}

func otherFailuresStartNoRehearsals(t *testing.T, d *database) {
	d.withNumberedRows()
	d.withFreezing()
	in := d.start(topUps, "--lock-timeout=1s")
	in.commits(topUp(1))

	blocked := in.accepts(topUp(1))
	other, err := d.db.Begin()
	testkit.NoError(t, err)
	defer other.Rollback() //nolint:errcheck // it has normally ended
	_, err = other.Exec("UPDATE account SET held = 1 WHERE id = 1")
	testkit.NoError(t, err)
	in.cannotEnd(blocked, participant.PhaseCommit, "timeout")
	testkit.NoError(t, other.Rollback())
	in.commit(blocked)
	d.expectNoRehearsal(in, "entry", topUp(1))

	orphaned := in.accepts(topUp(2))
	d.exec("DELETE FROM account WHERE id = 2")
	in.cannotEnd(orphaned, participant.PhaseCommit, "the confirm of top_up failed")
	d.expectNoRehearsal(in, "entry", topUp(1))
}

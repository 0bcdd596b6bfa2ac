//go:build integration

package reservations

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const cancellations = `
operations:
  allocate: {use: shelf.amount, by: name, max: quantity, hold: 1h, version: v}
  cancel: {free: shelf.amount, by: name, version: v, touch: seen}
  amend: {hold: 1h, changes: [{use: shelf.amount, by: name, max: quantity, version: v}, {free: shelf.amount, by: name, amount: old, version: v}]}
`

// withShelves creates a table that shares the names of some columns with the table of holds.
func (d *database) withShelves() {
	d.exec("CREATE TABLE shelf (kind int PRIMARY KEY, name varchar(9) NOT NULL UNIQUE, quantity int NOT NULL, "+
		"amount "+d.either("int", "int unsigned")+" NOT NULL, v int NOT NULL, seen timestamp NULL, CHECK (amount >= 0 AND amount <= quantity))",
		"INSERT INTO shelf VALUES (1, 'a', 10, 6, 0, NULL), (2, 'b', 10, 0, 0, NULL)")
}

func onShelf(op, name string, amount int) string {
	return fmt.Sprintf(`{"op":%q,"name":%q,"amount":%d}`, op, name, amount)
}

func holdOnShelf(name string, amount int) string {
	return fmt.Sprintf(`{"op":"allocate.hold","hold":"cart","name":%q,"amount":%d}`, name, amount)
}

func (d *database) expectShelf(amount int) {
	d.t.Helper()
	d.expect("SELECT amount FROM shelf WHERE kind = 1", fmt.Sprint(amount))
}

func freeReversesUse(t *testing.T, d *database) {
	d.withShelves()
	in := d.start(cancellations)
	if derived := d.check(cancellations).Derived; strings.Contains(derived, "is exclusive") {
		t.Errorf("a key does not commute:\n%s", derived)
	}
	in.refuses("not_found", onShelf("cancel", "z", 1))
	in.rollBack(in.accepts(onShelf("cancel", "a", 2)))
	canceled := in.accepts(onShelf("cancel", "a", 2))
	in.refuses("insufficient", onShelf("allocate", "a", 5)) // an undecided free makes no room
	d.exec("UPDATE shelf SET name = 'moved' WHERE kind = 1")
	in.commit(canceled)
	d.expect("SELECT concat(amount, ' ', v) FROM shelf WHERE seen IS NOT NULL", "4 1")
	in.commits(onShelf("allocate", "moved", 6))
	in.commits(onShelf("cancel", "moved", 10))
	d.expectShelf(0)

	in.commits(onShelf("allocate", "moved", 2), holdOnShelf("moved", 3))
	in.commits(`{"op":"amend.keep","hold":"cart","name":"moved","amount":1,"old":2}`) // the hold that it ends no longer counts
	d.expectShelf(1)
	d.expect("SELECT (SELECT count(*) FROM "+d.factTable()+") + (SELECT count(*) FROM "+d.incidentTable()+")", "0")
}

func freeStopsShort(t *testing.T, d *database) {
	d.withShelves()
	d.start(cancellations).commits(holdOnShelf("a", 3), holdOnShelf("b", 9))
	in := d.start("operations: {cancel: {free: shelf.amount, by: name}}") // the holds are those of another file
	in.commits(onShelf("cancel", "a", 2))
	d.expectShelf(7)
	short := in.accepts(onShelf("cancel", "a", 5))
	in.commit(short)
	d.expectShelf(3)

	d.exec("UPDATE shelf SET amount = 1 WHERE kind = 1") // less than is held
	inOnePhase := prepare(onShelf("cancel", "a", 1))
	inOnePhase.OnePhase = true
	in.vote(inOnePhase, "yes")
	d.expectShelf(1)

	d.exec("DELETE FROM " + d.holdTable())
	in.commits(onShelf("cancel", "a", 5))
	d.expectShelf(0)
	poller.Await(t, "three incidents are listed", func() bool { return len(in.listing().Incidents) == 3 })
	if got := in.listing().Incidents[short.Transaction]; !strings.Contains(got, "freed less than its amount, because shelf.amount with name = a") {
		t.Errorf("the incident is %q", got)
	}
}

// freeSeesHoldsAfterItsLock returns a hold as an expiry does, while the confirm of a free waits for the row.
func freeSeesHoldsAfterItsLock(t *testing.T, d *database) {
	d.withShelves()
	in := d.start(cancellations)
	in.commits(holdOnShelf("a", 3))
	canceled := in.accepts(onShelf("cancel", "a", 6))
	expiry, err := d.db.Begin()
	testkit.NoError(t, err)
	for _, statement := range []string{"UPDATE shelf SET amount = amount - 3 WHERE kind = 1", "DELETE FROM " + d.holdTable()} {
		_, err := expiry.Exec(statement)
		testkit.NoError(t, err)
	}
	committed := make(chan struct{})
	go func() { in.commit(canceled); close(committed) }()
	d.awaitStatement("shelf_ WHERE")
	testkit.NoError(t, expiry.Commit())
	<-committed
	d.expectShelf(0)
	d.expect("SELECT count(*) FROM "+d.incidentTable(), "0")
}

// awaitStatement waits until a statement in this database waits for a row. The pattern is a part of its text, for LIKE.
func (d *database) awaitStatement(pattern string) {
	d.t.Helper()
	waiting := d.either("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query",
		"SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID() AND info")
	poller.Await(d.t, "a statement waits", func() bool { return d.number(waiting+" LIKE '%"+pattern+"%'") > 0 })
}

//go:build integration

package plainsql

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// testMergedChanges compares takes, which a group merges into one statement, with a plain UPDATE for each. They have no
// SQL of their own, so they do not fit into the table of cases.
func testMergedChanges(t *testing.T, db *database) {
	const fill = "DELETE FROM wallet; INSERT INTO wallet VALUES ('a', 20), ('b', 20), ('c', 20)"
	db.exec(t, "CREATE TABLE wallet (id varchar(5) PRIMARY KEY, n decimal(12,2) NOT NULL)", fill)
	a := db.startAgent(t, object{"take": object{"take": "wallet.n", "by": "id"}})
	takes := []struct {
		id     string
		amount float64
	}{
		{"c", 0.01},                         // introduces the operation, before the batch
		{"a", 0.1}, {"a", 0.2}, {"a", 19.7}, // exactly the balance
		{"b", 15}, {"b", 6}, {"b", 5}, {"x", 1}, // one is too much, and one has no row
		{"C", 1}, {"c ", 2}, {"c", 3}, // the collation decides whether these are one row
	}
	var calls []*participant.Call
	statements := map[*participant.Call]string{}
	for _, take := range takes {
		c := newBranch(object{"op": "take", "id": take.id, "amount": take.amount})
		calls = append(calls, c)
		statements[c] = fmt.Sprintf("UPDATE wallet SET n = n - %[1]v WHERE id = '%[2]s' AND n >= %[1]v", take.amount, take.id)
	}
	votes := append([]response{a.send(t, calls[0])}, a.sendTogether(t, calls[1:]...)...)
	for _, v := range votes {
		if v.Vote.Vote == "yes" {
			a.send(t, decision(v.call, participant.PhaseCommit))
		}
	}
	got := db.contents(t, "wallet")

	db.exec(t, fill)
	for _, v := range votes {
		changed, err := db.admin.Exec(statements[v.call])
		testkit.NoError(t, err)
		if rows := testkit.Must(changed.RowsAffected()); (rows == 1) != (v.Vote.Vote == "yes") {
			t.Errorf("%s changes %d rows, but the vote is %s", statements[v.call], rows, v.Vote.Vote)
		}
	}
	if want := db.contents(t, "wallet"); got != want {
		t.Errorf("the takes leave %s; plain SQL leaves %s", got, want)
	}
}

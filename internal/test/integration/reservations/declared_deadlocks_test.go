//go:build integration

package reservations

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// oneRowUpdateNeverDeadlocks stops a phase between two statements on one row, and lets the application's UPDATE queue for that row.
func oneRowUpdateNeverDeadlocks(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, cents int NOT NULL, owner int)", "INSERT INTO wallet VALUES (1, 100, NULL)",
		"CREATE TABLE card (id int PRIMARY KEY, code int NOT NULL UNIQUE, cents int NOT NULL)", "INSERT INTO card VALUES (1, 7, 100)",
		"CREATE TABLE entry (id serial, wallet int, code int, FOREIGN KEY (wallet) REFERENCES wallet (id), FOREIGN KEY (code) REFERENCES card (code))",
		"CREATE TABLE sale (id int PRIMARY KEY, wallet int, FOREIGN KEY (wallet) REFERENCES wallet (id))", "INSERT INTO sale VALUES (1, NULL)",
		"CREATE TABLE gate (id int PRIMARY KEY, n int NOT NULL)", "INSERT INTO gate VALUES (1, 100)")
	const file = `
operations:
  pay:
    changes:
      - {append: entry, values: {id: wallet}}
      - {give: gate.n, by: {gate: id}, amount: 1}
      - {give: wallet.cents, by: id, amount: 1}
  fund: {give: wallet.cents, by: id, amount: 1}
  own: {claim: wallet.owner, by: id, to: 1, hold: 1h}
  sell:
    changes:
      - {insert: sale, values: {sale: id, id: wallet}}
      - {take: gate.n, by: {gate: id}, amount: 1}
      - {take: wallet.cents, by: id, amount: 1}
  assign:
    changes:
      - {claim: sale.wallet, by: {sale: id}, to: {param: id}}
      - {take: gate.n, by: {gate: id}, amount: 1}
      - {take: wallet.cents, by: id, amount: 1}
  load: {give: card.cents, by: code, amount: 1}
  spend: {changes: [{take: card.cents, by: code, amount: 1}, {append: entry, values: code}]}
  gate: {changes: [{take: gate.n, by: id, amount: 1}, {give: gate.n, by: id, amount: 1}]}
`
	const (
		fund, gate       = `{"op":"fund","id":1}`, `{"op":"gate","id":1}`
		onWallet, onCard = "UPDATE wallet SET cents = cents + 5 WHERE id = 1", "UPDATE card SET cents = cents + 5 WHERE code = 7"
	)
	first := d.start(file)
	second := d.start(file) // it ends the reservations of the first outside its groups, which would not wait
	for _, c := range []struct {
		payloads  []string
		inReserve bool
		update    string
	}{
		{[]string{`{"op":"pay","id":1,"gate":1}`}, false, onWallet},
		{[]string{`{"op":"own","id":1}`, gate, fund}, false, onWallet},
		{[]string{`{"op":"load","code":7}`, gate, `{"op":"spend","code":7}`}, false, onCard},
		{[]string{`{"op":"sell","sale":2,"id":1,"gate":1}`}, true, onWallet},
		{[]string{`{"op":"assign","sale":1,"id":1,"gate":1}`}, true, onWallet},
	} {
		first.rollBack(first.accepts(c.payloads...)) // so that no rehearsal remains
		call := prepare(c.payloads...)
		phase := func() { first.vote(call, "yes") }
		if !c.inReserve {
			phase()
			phase = func() { second.commit(call) }
		}
		closed, err := d.db.Begin()
		testkit.NoError(t, err)
		_, err = closed.Exec("SELECT 1 FROM gate FOR UPDATE")
		testkit.NoError(t, err)
		ended, updated := make(chan struct{}), make(chan error, 1)
		fallbacks := first.counter("group_fallbacks")
		go func() { phase(); close(ended) }()
		poller.Await(t, "the call runs alone", func() bool { return !c.inReserve || first.counter("group_fallbacks") > fallbacks })
		d.awaitStatement("gate_ SET")
		go func() { _, err := d.db.Exec(c.update); updated <- err }()
		d.awaitStatement("cents + 5")
		testkit.NoError(t, closed.Commit())
		if err := <-updated; err != nil {
			t.Errorf("beside %s: %v", c.payloads, err)
		}
		<-ended
		if c.inReserve {
			first.rollBack(call)
		}
	}
}

// openChildBlocksNoReference keeps a parent share-locked, as an application's transaction does once it has inserted an order.
func openChildBlocksNoReference(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, cents int NOT NULL)", "INSERT INTO wallet VALUES (1, 100), (2, 100)",
		"CREATE TABLE entry (id serial, wallet int, FOREIGN KEY (wallet) REFERENCES wallet (id))",
		"CREATE TABLE sale (id int PRIMARY KEY, wallet int, FOREIGN KEY (wallet) REFERENCES wallet (id))", "INSERT INTO sale VALUES (1, NULL)")
	in := d.start(`
operations:
  pay: {changes: [{take: wallet.cents, by: id, amount: 1}, {append: entry, values: {id: wallet}}]}
  assign: {claim: sale.wallet, by: id, to: 1}
  sell: {changes: [{insert: sale, values: [id, wallet]}, {take: wallet.cents, by: {payer: id}, amount: 1}]}
`)
	payment := in.accepts(`{"op":"pay","id":1}`)
	open, err := d.db.Begin()
	testkit.NoError(t, err)
	defer func() { testkit.NoError(t, open.Rollback()) }()
	_, err = open.Exec("INSERT INTO entry (wallet) VALUES (1)")
	testkit.NoError(t, err)
	in.commits(`{"op":"assign","id":1}`)
	in.commits(`{"op":"sell","id":2,"wallet":1,"payer":2}`)
	in.commit(payment)
	d.expect("SELECT concat(count(*), ' ', (SELECT count(*) FROM entry)) FROM sale WHERE wallet = 1", "2 1")
}

// columnPrivilegesSuffice covers an account to which MySQL denies SELECT … FOR UPDATE.
func columnPrivilegesSuffice(_ *testing.T, d *database) {
	d.exec("CREATE TABLE card (id int PRIMARY KEY, code int NOT NULL UNIQUE, cents int NOT NULL)", "INSERT INTO card VALUES (1, 7, 100)",
		"CREATE TABLE entry (id serial, code int, FOREIGN KEY (code) REFERENCES card (code))")
	const file = "operations: {spend: {changes: [{take: card.cents, by: code}, {append: entry, values: code}]}}"
	d.start(file).stop() // creates the agent's tables
	d.useRole("SELECT, UPDATE (cents), TRIGGER ON card", "SELECT, INSERT, TRIGGER ON entry")
	in := d.start(file)
	in.rollBack(in.accepts(`{"op":"spend","code":7,"amount":1}`))
	in.commits(`{"op":"spend","code":7,"amount":30}`)
	d.expect("SELECT concat(cents, ' ', (SELECT count(*) FROM entry)) FROM card", "70 1")
}

// useRole makes later agents log in with a role that has only the given privileges, and those on the agent's tables.
func (d *database) useRole(privileges ...string) {
	role := "r" + strings.ToLower(rand.Text()[:10])
	account := d.either(role, role+"@'127.0.0.1'")
	d.exec("CREATE USER " + account)
	for _, table := range []string{"assent_outcome", "assent_watermark", "assent_cluster", d.factTable(), d.incidentTable()} {
		privileges = append(privileges, "SELECT, INSERT, UPDATE, DELETE ON "+table)
	}
	for _, privilege := range privileges {
		d.exec("GRANT " + privilege + " TO " + account)
	}
	d.dsn = strings.Replace(d.dsn, d.either("postgres@", "app@"), role+"@", 1)
}

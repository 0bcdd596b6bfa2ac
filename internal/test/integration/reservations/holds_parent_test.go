//go:build integration

package reservations

import "testing"

func holdsOutliveTheirValuesParent(_ *testing.T, d *database) {
	d.exec("CREATE TABLE guest (name varchar(8) PRIMARY KEY)", "INSERT INTO guest VALUES ('anon'), ('Ada')",
		"CREATE TABLE seat (name varchar(8) PRIMARY KEY, guest varchar(8), FOREIGN KEY (guest) REFERENCES guest (name))",
		"INSERT INTO seat VALUES ('1A', NULL)")
	const file = "operations: {book: {claim: seat.guest, by: name, hold: 1h}}"
	in := d.start(file)
	in.commits(book("hold", "cart", "anon"))
	in.rollBack(in.accepts(book("keep", "cart", "Ada")))
	d.expect("SELECT guest FROM seat", "anon")
	kept := in.accepts(book("keep", "cart", "Ada"))
	d.exec("DELETE FROM guest WHERE name = 'anon'")
	in.rollBack(kept)
	d.expect("SELECT count(guest) FROM seat", "0")
	in.stop()

	// A role that may not read the parent still ends its reservations.
	d.useRole("SELECT, UPDATE, TRIGGER ON seat", "SELECT, INSERT, UPDATE, DELETE ON "+d.holdTable())
	in = d.start(file)
	in.commits(book("hold", "cart", "Ada"))
	in.rollBack(in.accepts(book("keep", "cart", "Ada")))
	d.expect("SELECT guest FROM seat", "Ada")
}

//go:build integration

package reservations

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func (d *database) expectProblem(file, want string) {
	d.t.Helper()
	if problems := d.check(file).Problems; len(problems) != 1 || !strings.Contains(problems[0], want) {
		d.t.Errorf("--check reports %q; want only %q", problems, want)
	}
}

func (d *database) expectNoProblem(file string) {
	d.t.Helper()
	if report := d.check(file); len(report.Problems)+len(report.Warnings) > 0 {
		d.t.Errorf("--check reports %q and %q", report.Problems, report.Warnings)
	}
}

func (in *instance) awaitShortfall(want string) {
	in.t.Helper()
	poller.Await(in.t, "the incident is listed", func() bool {
		return strings.Contains(in.listing().Incidents["holds"], want)
	})
}

// The catalog looks the same after each of these migrations. A later sale would hide the shortfall from the expiry.
func holdsNoticeRecreatedCounter(t *testing.T, d *database) {
	const file = "operations: {buy: {use: stock.allocated, by: id, max: 9, hold: 1h, example: {id: 3, amount: 1}}}"
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, allocated int NOT NULL)", "INSERT INTO stock VALUES (1, 0), (2, 0), (3, 0)")
	in := d.start(file)
	in.commits(buy("hold", "a", 1, 2), buy("hold", "b", 1, 1), buy("hold", "misfit", 3, 1))
	in.stop()
	// A key that fits no row must not hide the other rows.
	d.exec("UPDATE " + d.holdTable() + " SET row_key = " + d.either(`'["legacy"]'`, "'legacy'") + " WHERE name = 'misfit'")
	const add, drop = "ALTER TABLE stock ADD %s bigint NOT NULL DEFAULT 0", "ALTER TABLE stock DROP COLUMN allocated"
	d.exec(fmt.Sprintf(add, "wider"), "UPDATE stock SET wider = allocated", drop, "ALTER TABLE stock RENAME COLUMN wider TO allocated")
	d.expectNoProblem(file) // the values were copied

	const want = "stock.allocated with id = 1 was 0 while its holds had 3"
	for _, migration := range [][]string{
		{drop, fmt.Sprintf(add, "allocated")},
		{"UPDATE stock SET id = 4 WHERE id = 1", "UPDATE stock SET id = 1 WHERE id = 2"},
	} {
		d.exec(migration...)
		if report := d.check(file); len(report.Problems) > 0 || len(report.Warnings) != 1 || !strings.Contains(report.Warnings[0], want) {
			t.Errorf("after %q, --check reports %q and %q", migration, report.Problems, report.Warnings)
		}
		in = d.start(file)
		in.awaitShortfall(want)
		in.stop()
		d.exec("UPDATE stock SET allocated = 3 WHERE id = 1", "DELETE FROM "+d.incidentTable()) // the documented repair
		d.expectNoProblem(file)
	}
	d.exec("DELETE FROM " + d.holdTable() + " WHERE name = 'misfit'")
	d.start(file)
	d.age("true")
	d.awaitHolds(0)
	d.expect("SELECT allocated FROM stock WHERE id = 1", "0")
	d.expect("SELECT count(*) FROM "+d.incidentTable(), "0")
}

func holdsFollowRenamedColumn(t *testing.T, d *database) {
	const copies = 250 // more than a page
	d.withShop()
	in := d.start(heldShop)
	in.commits(buy("hold", "first", 3, 1))
	d.copyHold(copies, "3")
	in.commits(buy("hold", "ada", 1, 6), buy("hold", "bo", 1, 4), buy("hold", "cy", 2, 3))
	in.stop()
	d.exec("ALTER TABLE item RENAME COLUMN stock TO units")
	file := strings.NewReplacer("item.stock", "item.units", "{id: 1,", "{id: 3,").Replace(heldShop) // item 1 is sold out
	d.expectProblem(file, "add renamed: {columns: {item.stock: NEW_NAME}}")
	in = d.start(file)
	poller.Await(t, "the unexpired holds are reported", func() bool { return strings.Contains(in.overdue(), "stranded 253 of the holds") })
	in.commits(buy("hold", "cy", 2, 2)) // beside Cy's stranded hold
	in.stop()

	file += "renamed: {columns: {item.stock: units}}\n"
	d.check(file)
	d.expect("SELECT count(*) FROM "+d.holdTable()+" WHERE target LIKE '%units'", "1") // --check has moved nothing
	in = d.start(file)
	d.expectNoProblem(file)
	in.commits(buy("keep", "ada", 1, 6), buy("keep", "cy", 2, 2))
	d.expect("SELECT sum(units) FROM item WHERE id < 3", "5")
	d.age("true")
	d.awaitHolds(0)
	d.expect("SELECT units FROM item WHERE id = 1", "4")
	d.expect("SELECT units FROM item WHERE id = 2", "8")
	d.expect("SELECT units FROM item WHERE id = 3", fmt.Sprint(9+copies))
}

func holdsFollowRenamedTable(t *testing.T, d *database) {
	d.exec("CREATE TABLE seat (name varchar(8) PRIMARY KEY, state varchar(8) NOT NULL)",
		"INSERT INTO seat VALUES ('1A', 'free'), ('1B', 'free')")
	file := "operations:\n  book: {claim: seat.state, by: {seat: name}, from: free, to: sold, hold: 1h}\n"
	in := d.start(file)
	in.commits(`{"op":"book.hold","hold":"a","seat":"1A"}`, `{"op":"book.hold","hold":"a","seat":"1B"}`)
	in.stop()
	d.exec("ALTER TABLE seat RENAME COLUMN name TO label", "ALTER TABLE seat RENAME TO place",
		"UPDATE place SET state = 'free' WHERE label = '1A'")
	table := "place"
	if d.kind == "postgres" {
		d.exec("CREATE SCHEMA hall", "ALTER TABLE place SET SCHEMA hall")
		table = "hall.place"
	}
	file = strings.NewReplacer("seat.state", table+".state", "seat: name", "seat: label", "book:", "sell:").Replace(file)
	d.expectProblem(file, "add renamed: {tables: {seat: NEW_NAME}}")
	d.expectProblem(file+"renamed: {tables: {seat: "+table+"}}", "add renamed: {columns: {place.name: NEW_NAME}}")
	const sale = `{"op":"sell","seat":"1A"}`
	in = d.start(file)
	in.vote(prepare(sale), "no .*is disabled.*stranded") // the old hold would free it later
	in.stop()

	in = d.start(file + "renamed: {tables: {seat: " + table + "}, columns: {seat.name: label}}")
	in.commits(sale)
	d.age("true")
	d.awaitHolds(0)
	d.expect("SELECT concat(count(*), max(label)) FROM "+table+" WHERE state = 'sold'", "11A")
}

const heldStock = "operations: {buy: {take: stock.units, by: code, hold: 1h}}"

// withHeldStock gives one cart all units of two rows, whose keys are easy to confuse.
func (d *database) withHeldStock() *instance {
	d.exec("CREATE TABLE stock (site int, item int, code int NOT NULL UNIQUE, units int NOT NULL, PRIMARY KEY (site, item))",
		"INSERT INTO stock VALUES (1, 31, 1, 2), (31, 1, 2, 5)")
	in := d.start(heldStock)
	in.commits(buyStock("hold", 1, 2), buyStock("hold", 2, 5))
	return in
}

func buyStock(variant string, code, amount int) string {
	return fmt.Sprintf(`{"op":"buy.%s","hold":"cart","code":%d,"amount":%d}`, variant, code, amount)
}

func (d *database) replaceStockKey(columns string) {
	d.exec("ALTER TABLE stock " + d.either("DROP CONSTRAINT stock_pkey", "DROP PRIMARY KEY") + ", ADD PRIMARY KEY (" + columns + ")")
}

func holdsFollowTheirKeys(t *testing.T, d *database) {
	in := d.withHeldStock()
	retype := func(to string) {
		d.exec("ALTER TABLE stock " + d.either("ALTER item TYPE "+to+" USING item::"+to, "MODIFY item "+to))
	}
	for _, migrate := range []func(){
		func() { d.replaceStockKey("item, site") },
		func() { retype("varchar(9)") },
		func() { retype("int") },
		func() { retype("numeric(9,2)") },
		func() { d.exec("CREATE UNIQUE INDEX former ON stock (site, item)"); d.replaceStockKey("code") },
		func() { // as gh-ost does
			d.exec(d.either("CREATE TABLE copied (LIKE stock INCLUDING ALL)", "CREATE TABLE copied LIKE stock"),
				"INSERT INTO copied SELECT * FROM stock", "ALTER TABLE stock RENAME TO retired", "ALTER TABLE copied RENAME TO stock")
		},
	} {
		in.stop()
		migrate()
		d.expectNoProblem(heldStock)
		in = d.start(heldStock)
		in.refuses("insufficient", buyStock("keep", 1, 3))
		in.rollBack(in.accepts(buyStock("keep", 1, 2), buyStock("keep", 2, 5)))
	}
	in.commits(buyStock("keep", 1, 2))
	d.age("true")
	d.awaitHolds(0)
	d.expect("SELECT sum(units * code) FROM stock", "10")
}

// Another instance has seen a migration first, and has moved the holds.
func holdsAreNotTakenForAnotherRows(_ *testing.T, d *database) {
	in := d.withHeldStock()
	d.exec("UPDATE " + d.holdTable() + ` SET service = 'other', recipe = REPLACE(recipe, '"site","item"', '"item","site"')`)
	in.refuses("duplicate", buyStock("keep", 1, 2))
	in.commits(`{"op":"buy.release","hold":"cart","code":1}`)
	d.expect("SELECT sum(units) FROM stock", "0")
}

func holdsAreStrandedByAmbiguousKey(t *testing.T, d *database) {
	in := d.withHeldStock()
	d.replaceStockKey("code")
	poller.Await(t, "the holds are reported", func() bool { return strings.Contains(in.overdue(), "stranded 2 of the holds") })
	in.awaitVote(buyStock("keep", 1, 2), "insufficient")
	d.expectProblem(heldStock, "no longer a unique key of stock: create a unique index")
	d.exec("CREATE UNIQUE INDEX former ON stock (site, item)")
	in.awaitVote(buyStock("keep", 1, 2), "yes")
	d.exec("DROP INDEX former" + d.either("", " ON stock"))
	d.age("true")
	d.awaitHolds(0)
	d.expect("SELECT sum(units * code) FROM stock", "12")
}

// Each key is held twice, and one of the holds is in use during the migration. So the row has two spellings afterwards.
func holdsFollowConvertedKeys(t *testing.T, d *database) {
	const id, compact = "6f9619ff-8b86-4011-b42d-00c04fc964ff", "6f9619ff8b864011b42d00c04fc964ff"
	type conversion struct{ from, to, key, newKey string }
	conversions := []conversion{{"int", "numeric(9,2)", "1", "1"}, {"char(8)", "varchar(8)", `"ab"`, `"ab"`}}
	if d.kind == "mysql" {
		conversions = append(conversions, conversion{"varchar(8) CHARACTER SET latin1", "varchar(8) CHARACTER SET utf8mb4", `"café"`, `"café"`})
	}
	if d.kind == "postgres" || d.number("SELECT VERSION() LIKE '%MariaDB%'") == 1 { // MySQL has no such type
		conversions = append(conversions, conversion{"char(32)", "uuid", `"` + compact + `"`, `"` + id + `"`},
			conversion{"uuid", "varchar(36)", `"` + id + `"`, `"` + id + `"`})
	}
	const file = "operations: {buy: {take: stock.units, by: id, hold: 1h}}"
	buy := func(variant, name, key string) string {
		return fmt.Sprintf(`{"op":"buy.%s","hold":%q,"id":%s,"amount":1}`, variant, name, key)
	}
	for _, c := range conversions {
		t.Logf("from %s to %s", c.from, c.to)
		d.exec("CREATE TABLE stock (id "+c.from+" PRIMARY KEY, units int NOT NULL)",
			"INSERT INTO stock VALUES ("+strings.ReplaceAll(c.key, `"`, "'")+", 3)")
		in := d.start(file)
		in.commits(buy("hold", "ada", c.key), buy("hold", "bo", c.key), buy("hold", "cy", c.key))
		in.stop()
		d.exec("UPDATE "+d.holdTable()+" SET used_by = 'a transaction' WHERE name = 'bo'",
			"ALTER TABLE stock "+d.either("ALTER id TYPE "+c.to+" USING id::"+c.to, "MODIFY id "+c.to))
		in = d.start(file)
		in.rollBack(in.accepts(buy("keep", "ada", c.newKey), buy("keep", "cy", c.newKey))) // both holds have then moved
		in.stop()
		d.exec("UPDATE " + d.holdTable() + " SET used_by = NULL")
		in = d.start(file)
		in.commits(buy("keep", "ada", c.newKey), buy("keep", "bo", c.newKey))
		d.age("true")
		d.awaitHolds(0)
		d.expect("SELECT units FROM stock", "1")
		in.stop()
		d.exec("DROP TABLE stock")
	}
}

// The old name still exists after each of these migrations.
func holdsFollowTheFile(_ *testing.T, d *database) {
	rename := func(from, to string) string { return "ALTER TABLE stock RENAME COLUMN " + from + " TO " + to }
	for _, c := range []struct {
		migration              []string
		table, column, renamed string
	}{
		{[]string{"UPDATE stock SET other = units"}, "stock", "other", "columns: {stock.units: other}"},
		{
			[]string{rename("units", "x"), rename("other", "units"), rename("x", "other")},
			"stock", "other", "columns: {stock.units: other, stock.other: units}",
		},
		{[]string{rename("units", "c"), rename("other", "units")}, "stock", "c", "columns: {stock.units: b, stock.b: c}"},
		{[]string{"INSERT INTO product SELECT id, units FROM stock"}, "product", "units", "tables: {stock: product}"},
	} {
		d.exec("CREATE TABLE stock (id int PRIMARY KEY, units int NOT NULL, other int NOT NULL)", "INSERT INTO stock VALUES (1, 5, 70)",
			"CREATE TABLE product (id int PRIMARY KEY, units int NOT NULL)")
		const file = "operations: {buy: {take: %s.%s, by: id, hold: 1h}}\n"
		in := d.start(fmt.Sprintf(file, "stock", "units"))
		in.commits(buy("hold", "ada", 1, 3), buy("hold", "bo", 1, 2))
		in.stop()
		d.exec(c.migration...)
		in = d.start(fmt.Sprintf(file, c.table, c.column) + "renamed: {" + c.renamed + "}")
		in.commits(buy("keep", "ada", 1, 3))
		d.age("true")
		d.awaitHolds(0)
		d.expect("SELECT "+c.column+" FROM "+c.table, "2")
		in.stop()
		d.exec("DROP TABLE stock", "DROP TABLE product")
	}
}

// The natural key id becomes sku, and a new id takes its place.
func holdsAreStrandedByReusedKeyName(t *testing.T, d *database) {
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, units int NOT NULL)", "INSERT INTO stock VALUES (1, 5), (2, 5)")
	in := d.start("operations: {buy: {take: stock.units, by: id, hold: 1h}}")
	in.commits(buy("hold", "ada", 1, 3))
	in.stop()
	d.exec("ALTER TABLE stock RENAME COLUMN id TO sku", "ALTER TABLE stock ADD id int", "UPDATE stock SET id = 3 - sku")
	d.replaceStockKey("id")
	const file = "operations: {buy: {take: stock.units, by: id, hold: 1h}}\nrenamed: {columns: {stock.id: sku}}"
	d.expectProblem(file, "stock has both id and sku")
	d.start(file).vote(prepare(buy("keep", "ada", 1, 3)), "no .*is disabled.*stranded")
	d.age("true")
	poller.Await(t, "expiry has tried the hold", func() bool { return d.number("SELECT count(failure) FROM "+d.holdTable()) == 1 })
	d.expect("SELECT sum(units) FROM stock", "7")
}

// The columns keep their names in a renamed table. The file changes while the agent runs.
func strandedHoldsDisableWhatCouldHarmThem(t *testing.T, d *database) {
	d.exec("CREATE TABLE seat (id int PRIMARY KEY, state varchar(8) NOT NULL, sold int NOT NULL)", "INSERT INTO seat VALUES (1, 'free', 0)",
		"CREATE TABLE room (id int PRIMARY KEY, guest varchar(8))", "INSERT INTO room VALUES (1, 'free'), (2, 'free')")
	const before = `operations:
  stay: {claim: room.guest, by: id, from: free, hold: 1h}
  book: {claim: seat.state, by: id, from: free, to: taken, hold: 1h}
  unbook: {claim: seat.state, by: id, from: taken, to: free}
  buy: {use: seat.sold, by: id, max: 5, hold: 1h}
  cancel: {free: seat.sold, by: id}
`
	path := d.write(before)
	in := d.start(before, "--operations="+path)
	in.commits(`{"op":"book.hold","hold":"ada","id":1}`, buy("hold", "ada", 1, 4), `{"op":"stay.hold","hold":"ada","id":1,"guest":"Ada"}`)
	d.exec("ALTER TABLE seat RENAME TO place")
	after := strings.NewReplacer("seat.state", "place.state", "seat.sold", "place.sold").Replace(before)
	replace := func(file string) { testkit.NoError(t, os.Rename(d.write(file), path)) }
	const unbook, cancel = `{"op":"unbook","id":1}`, `{"op":"cancel","id":1,"amount":4}`
	replace(after)
	in.awaitVote(`{"op":"buy","id":1,"amount":1}`, "yes")
	in.vote(prepare(unbook), "no .*is disabled.*stranded")
	in.vote(prepare(cancel), "no .*is disabled.*stranded")
	in.commits(`{"op":"stay","id":2,"guest":"Bo"}`)

	replace(after + "renamed: {tables: {seat: place}}")
	in.awaitVote(unbook, "yes")
	in.commits(cancel)
	d.expect("SELECT sold FROM place", "4")
}

// Staff delete a held row. Its key resembles another, and does not fit the key's next type.
func holdsOfDeletedRowStayBehind(t *testing.T, d *database) {
	similar := d.either("7 ", "x") // MySQL ignores trailing spaces in a key
	d.exec("CREATE TABLE stock (id varchar(8) PRIMARY KEY, units int NOT NULL)",
		"INSERT INTO stock VALUES ('7', 1), ('legacy', 1), ('"+similar+"', 1)")
	const file = "operations: {buy: {take: stock.units, by: id, hold: 1h}}"
	in := d.start(file)
	for _, key := range []string{"7", "legacy", similar} {
		in.commits(fmt.Sprintf(`{"op":"buy.hold","hold":%q,"id":%q,"amount":1}`, "cart/"+key+".", key))
	}
	in.stop()
	d.exec("DELETE FROM stock WHERE id <> '7'")
	in = d.start(file)
	d.age("name = 'cart/" + similar + ".'")
	poller.Await(t, "the row is missing", func() bool { return d.number("SELECT count(failure) FROM "+d.holdTable()) == 1 })
	in.stop()
	d.exec("DELETE FROM "+d.holdTable()+" WHERE failure IS NOT NULL",
		"ALTER TABLE stock "+d.either("ALTER id TYPE int USING id::int", "MODIFY id int"))
	d.start(file).commits(buy("keep", "cart/7.", 7, 1))
	d.expect("SELECT units FROM stock", "0")
}

// The counts are copied to another column, and the old one stays.
func holdsFollowOnlyClearFile(t *testing.T, d *database) {
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, units int NOT NULL, other int NOT NULL)", "INSERT INTO stock VALUES (1, 5, 0)")
	const onOld, onNew = "{take: stock.units, by: id, hold: 1h}", "{take: stock.other, by: id, hold: 1h}"
	fileWith := func(operations string) string {
		return "operations: {" + operations + "}\nrenamed: {columns: {stock.units: other}}"
	}
	path := d.write("operations: {buy: " + onOld + "}")
	in := d.start("operations: {buy: "+onOld+"}", "--operations="+path)
	in.commits(buy("hold", "ada", 1, 3))
	d.exec("UPDATE stock SET other = units")
	d.expectProblem(fileWith("buy: "+onNew+", lend: "+onOld), "the file holds both")

	moved := "SELECT count(*) FROM " + d.holdTable() + " WHERE target LIKE '%other'"
	testkit.NoError(t, os.Rename(d.write(fileWith("buy: "+onNew+", lend: {take: stock.typo, by: id}")), path))
	in.awaitGauge("operations_file_valid", 0)
	d.expect(moved, "0")
	testkit.NoError(t, os.Rename(d.write(fileWith("buy: "+onNew)), path))
	poller.Await(t, "the hold has followed", func() bool { return d.number(moved) == 1 })
}

// A locked hold keeps the move from ending. The old column stays, so an expiry could return holds to it.
func holdsMoveBesideOtherWork(t *testing.T, d *database) {
	const file = "operations: {buy: {use: stock.%s, by: id, max: 5, hold: 1h}, cancel: {free: stock.%[1]s, by: id}}\n"
	const cancel = `{"op":"cancel","id":1,"amount":5}`
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, sold int NOT NULL, taken int NOT NULL)", "INSERT INTO stock VALUES (1, 0, 0), (2, 0, 0)")
	in := d.start(fmt.Sprintf(file, "sold"))
	in.commits(buy("hold", "ada", 1, 1), buy("hold", "bo", 1, 2), buy("hold", "cy", 1, 1), buy("hold", "di", 1, 1))
	in.stop()
	d.exec("UPDATE stock SET taken = sold")
	d.age("name = 'di'")
	locker, err := d.db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	testkit.NoError(t, err)
	defer locker.Rollback() //nolint:errcheck // for a test that fails earlier
	_, err = locker.Exec("UPDATE " + d.holdTable() + " SET amount = amount WHERE name = 'ada'")
	testkit.NoError(t, err)

	in = d.start(fmt.Sprintf(file, "taken") + "renamed: {columns: {stock.sold: taken}}")
	in.commits(buy("hold", "new", 2, 1), `{"op":"buy","id":2,"amount":1}`)
	in.commits(buy("keep", "bo", 1, 2)) // the item is sold out, so this needs the hold
	in.commits(buy("release", "cy", 1, 0))
	if v, err := in.Prepare(t.Context(), prepare(cancel)); !errors.Is(err, participant.ErrOverloaded) {
		t.Fatalf("a free that cannot see Ada's hold got %+v, %v; want a retry", v, err)
	}
	poller.Await(t, "expiry has postponed Di's hold", func() bool {
		return d.number("SELECT count(*) FROM "+d.holdTable()+" WHERE due_at > expires_at") == 1
	})
	testkit.NoError(t, locker.Rollback())
	in.commits(cancel)
	d.awaitHolds(2)
	d.expect("SELECT taken FROM stock WHERE id = 1", "1") // Ada's
	d.expect("SELECT sold FROM stock WHERE id = 1", "5")
}

func holdsWithoutPaddedAreNotRewritten(_ *testing.T, d *database) {
	const file = "operations: {buy: {take: stock.units, by: id, hold: 1h}}"
	d.exec("CREATE TABLE stock (id char(8) PRIMARY KEY, units int NOT NULL)", "INSERT INTO stock VALUES ('ab', 1)")
	in := d.start(file)
	in.commits(`{"op":"buy.hold","hold":"ada","id":"ab","amount":1}`)
	in.stop()
	d.exec("UPDATE " + d.holdTable() + ` SET recipe = replace(recipe, ',"padded":["id"]', '')`)
	in = d.start(file)
	in.rollBack(in.accepts(`{"op":"buy.keep","hold":"ada","id":"ab","amount":1}`))
	d.expect("SELECT count(*) FROM "+d.holdTable()+" WHERE recipe NOT LIKE '%padded%'", "1")
}

func holdsOfDroppedTableHarmNoClaim(t *testing.T, d *database) {
	d.withShop()
	d.exec("CREATE TABLE bike (id int PRIMARY KEY, rider varchar(8))", "INSERT INTO bike VALUES (1, NULL)")
	in := d.start(heldShop + "  ride: {claim: bike.rider, by: id, hold: 1h}")
	in.commits(`{"op":"ride.hold","hold":"ada","id":1,"rider":"Ada"}`)
	in.stop()
	d.exec("DROP TABLE bike")
	in = d.start(heldShop)
	in.commits(book("hold", "bo", "Bo"))
	poller.Await(t, "the hold is reported", func() bool { return strings.Contains(in.overdue(), "stranded 1 of the holds") })
}

// Row 999 has the newest hold, and its key sorts last.
func holdsAreComparedOnEveryPage(t *testing.T, d *database) {
	const file = "operations: {buy: {use: stock.allocated, by: id, max: 9, hold: 1h, example: {id: 0, amount: 1}}}"
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, allocated int NOT NULL)", "INSERT INTO stock VALUES (0, 0), (999, 0)")
	in := d.start(file)
	in.commits(buy("hold", "first", 0, 1))
	d.copyHold(150, "i")
	in.commits(buy("hold", "ada", 999, 2))
	d.exec("UPDATE stock SET allocated = 0 WHERE id = 999")
	const want = "id = 999 was 0 while its holds had 2"
	if warnings := d.check(file).Warnings; len(warnings) != 1 || !strings.Contains(warnings[0], want) {
		t.Fatalf("--check warns %q", warnings)
	}
	in.awaitShortfall(want)
}

// It follows the runbook's advice for a missing row.
func holdsCanBeGivenCorrectedKey(t *testing.T, d *database) {
	d.exec("CREATE TABLE stock (id varchar(8) PRIMARY KEY, units int NOT NULL)", "INSERT INTO stock VALUES ('MUG-1', 2)")
	d.start("operations: {buy: {take: stock.units, by: id, hold: 1h}}").commits(`{"op":"buy.hold","hold":"ada","id":"MUG-1","amount":2}`)
	d.exec("UPDATE stock SET id = 'MUG-2'")
	d.age("true")
	poller.Await(t, "the row is missing", func() bool { return d.number("SELECT count(failure) FROM "+d.holdTable()) == 1 })
	d.exec("UPDATE " + d.holdTable() + " SET row_key = " +
		d.either(`'["MUG-2"]' WHERE row_key = '["MUG-1"]'`, "HEX('MUG-2') WHERE row_key = HEX('MUG-1')"))
	d.awaitHolds(0)
	d.expect("SELECT units FROM stock", "2")
}

//go:build integration

package reservations

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var holdCases = cases{
	"holds of an amount":                      holdsOfAnAmount,
	"holds of a use":                          holdsOfUse,
	"holds of a claim":                        holdsOfClaim,
	"holds expire without their file":         holdsExpireWithoutTheirFile,
	"holds find their rows":                   holdsFindTheirRows,
	"holds that fail delay no other":          holdsThatFailDelayNoOther,
	"holds need their table":                  holdsNeedTheirTable,
	"holds are missed after a partial dump":   holdsAreMissedAfterPartialDump,
	"holds are limited":                       holdsAreLimited,
	"holds wait for a dump to load":           holdsWaitForDumpToLoad,
	"holds of a file without them":            holdsOfFileWithoutThem,
	"holds in pages, beside their orders":     holdsInPages,
	"holds yield to another file's claim":     holdsYieldToAnotherFilesClaim,
	"holds are not lost with their row":       holdsAreNotLostWithTheirRow,
	"holds outlive a key's type":              holdsOutliveKeysType,
	"holds that are stranded are reported":    strandedHoldsAreReported,
	"holds outlive their value's parent":      holdsOutliveTheirValuesParent,
	"holds report a short counter":            holdsReportShortCounter,
	"holds report a shortfall that is hidden": holdsReportHiddenShortfall,
	"holds are never shortened":               holdsAreNeverShortened,
	"holds notice a recreated counter":        holdsNoticeRecreatedCounter,
	"holds wait for a missing row":            holdsWaitForMissingRow,
	"holds follow a renamed column":           holdsFollowRenamedColumn,
	"holds follow a renamed table":            holdsFollowRenamedTable,
	"holds follow their keys":                 holdsFollowTheirKeys,
	"holds are not taken for another row's":   holdsAreNotTakenForAnotherRows,
	"holds are stranded by an ambiguous key":  holdsAreStrandedByAmbiguousKey,
	"holds follow converted keys":             holdsFollowConvertedKeys,
	"holds follow the file":                   holdsFollowTheFile,
	"holds are stranded by a reused name":     holdsAreStrandedByReusedKeyName,
	"holds that are stranded disable claims":  strandedHoldsDisableWhatCouldHarmThem,
	"holds of a deleted row stay behind":      holdsOfDeletedRowStayBehind,
	"holds follow only a clear file":          holdsFollowOnlyClearFile,
	"holds move beside other work":            holdsMoveBesideOtherWork,
	"holds of a dropped table harm no claim":  holdsOfDroppedTableHarmNoClaim,
	"holds are compared on every page":        holdsAreComparedOnEveryPage,
	"holds can be given a corrected key":      holdsCanBeGivenCorrectedKey,
	"holds model":                             holdsModel,
}

const heldShop = `
operations:
  buy: {take: item.stock, by: id, if: is_listed, touch: sold_at, version: v, hold: 1h, example: {id: 1, amount: 1}}
  book: {claim: seat.guest, by: name, hold: 1h, example: {name: 1A, guest: Ada}}
  unbook: {claim: seat.guest, by: name, from: Ada, to: null}
`

const testExpiryInterval = 25 * time.Millisecond

// hastenExpiry makes an agent with holds look for expired ones more often.
func hastenExpiry(settings *agent.Settings, file string) {
	if strings.Contains(file, "hold:") {
		setExpiryInterval(settings, testExpiryInterval)
	}
}

func setExpiryInterval(settings *agent.Settings, interval time.Duration) {
	switch s := settings.Database.(type) {
	case *postgres.Settings:
		s.ExpiryInterval = interval
	case *mysql.Settings:
		s.ExpiryInterval = interval
	}
}

func (d *database) withShop() {
	d.exec("CREATE TABLE item (id int PRIMARY KEY, stock int NOT NULL, is_listed boolean NOT NULL, sold_at timestamp NULL, v int NOT NULL)",
		"INSERT INTO item VALUES (1, 10, true, NULL, 0), (2, 10, true, NULL, 0), (3, 10, true, NULL, 0)",
		"CREATE TABLE seat (name varchar(8) PRIMARY KEY, guest varchar(20))", "INSERT INTO seat VALUES ('1A', NULL)")
}

func (d *database) holdTable() string { return d.either("assent_change.hold", "assent_v1_hold") }

func buy(variant, name string, item, amount int) string {
	if variant == "release" {
		return fmt.Sprintf(`{"op":"buy.release","hold":%q,"id":%d}`, name, item)
	}
	return fmt.Sprintf(`{"op":"buy.%s","hold":%q,"id":%d,"amount":%d}`, variant, name, item, amount)
}

func book(variant, name, guest string) string {
	return fmt.Sprintf(`{"op":"book.%s","hold":%q,"name":"1A","guest":%q}`, variant, name, guest)
}

func (in *instance) commits(payloads ...string) {
	in.t.Helper()
	in.commit(in.accepts(payloads...))
}

func (d *database) number(query string) (n int) {
	d.t.Helper()
	var value sql.NullFloat64
	testkit.NoError(d.t, d.db.QueryRow(query).Scan(&value))
	return int(value.Float64)
}

// expectStock checks what is free of item 1, and what is held in all.
func (d *database) expectStock(free, held int) {
	d.t.Helper()
	if f, h := d.number("SELECT stock FROM item WHERE id = 1"), d.number("SELECT sum(amount) FROM "+d.holdTable()); f != free || h != held {
		d.t.Errorf("%d are free and %d held; want %d and %d", f, h, free, held)
	}
}

// past returns the time some seconds ago, as the table of holds has it.
func (d *database) past(seconds int) string {
	return fmt.Sprintf("%s - INTERVAL '%d' SECOND", d.either("now()", "UTC_TIMESTAMP(6)"), seconds)
}

// age ends the time of the holds that meet a condition.
func (d *database) age(condition string) {
	d.t.Helper()
	d.exec(fmt.Sprintf("UPDATE %s SET expires_at = %s, due_at = %[2]s WHERE expires_at IS NOT NULL AND %s", d.holdTable(), d.past(1), condition))
}

func (d *database) awaitHolds(want int) {
	d.t.Helper()
	poller.Await(d.t, fmt.Sprint(want, " holds remain"), func() bool { return d.number("SELECT count(*) FROM "+d.holdTable()) == want })
}

func (in *instance) awaitGauge(name string, want float64) {
	in.t.Helper()
	poller.Await(in.t, fmt.Sprint(name, " is ", want), func() bool {
		got, found := testkit.LookupMetric(metrictest.Text(in.t, in.registry), "assent_agent_"+name)
		return found && got == want
	})
}

func (in *instance) overdue() string {
	return fmt.Sprint(in.listing().OverdueHolds)
}

func holdsOfAnAmount(t *testing.T, d *database) {
	d.withShop()
	if report := d.check(heldShop); len(report.Problems)+len(report.Warnings) > 0 || !strings.Contains(report.Derived, "buy.release:") {
		t.Fatalf("before the table exists, --check reports %q and %q:\n%s", report.Problems, report.Warnings, report.Derived)
	}
	in := d.start(heldShop)
	report := d.check(heldShop)
	if pasted := d.check(report.Derived); len(report.Problems)+len(report.Warnings)+len(report.Notes)+len(pasted.Problems) > 0 {
		t.Fatalf("--check reports %+v, and %q for what it has derived", report, pasted.Problems)
	}
	in.rollBack(in.accepts(buy("hold", "cart/1", 1, 4)))
	d.awaitHolds(0)
	in.commits(buy("hold", "cart/1", 1, 4))
	d.expectStock(6, 4)
	in.awaitGauge("holds", 1)
	in.refuses("insufficient", buy("hold", "cart/2", 1, 7))
	in.refuses("insufficient", buy("hold", "cart/1", 1, 11))
	in.refuses("not_found", buy("hold", "cart/1", 9, 1))
	in.refuses("duplicate", buy("hold", "cart/1", 1, 1), buy("keep", "cart/1", 1, 1))
	in.refuses("duplicate", buy("hold", "cart/1", 1, 1), buy("release", "cart/1", 1, 0))
	in.refuses("invalid_value", buy("hold", "", 1, 1))
	in.vote(prepare(`{"op":"buy.keep","id":1,"amount":1}`), `no .*"hold" is missing`)
	in.vote(prepare(buy("hold", strings.Repeat("x", 129), 1, 1)), "no .*at most 128 characters")
	in.rollBack(in.accepts(buy("hold", strings.Repeat("😀", 128), 1, 1)))

	more := in.accepts(buy("hold", "cart/1", 1, 10))
	d.expectStock(0, 4)
	in.rollBack(more)
	fewer := in.accepts(buy("hold", "cart/1", 1, 3))
	d.expectStock(6, 4)
	in.commit(fewer)
	d.expectStock(7, 3)

	for _, other := range []string{"cart/2", "CART/1", "cart/1 ", "cart/%", `cart/1\`, "cart/1'"} {
		in.commits(buy("release", other, 1, 0), buy("release", other, 9, 0))
		in.refuses("insufficient", buy("keep", other, 1, 8))
	}
	in.rollBack(in.accepts(buy("release", "cart/1", 1, 0)))
	in.rollBack(in.accepts(buy("keep", "cart/1", 1, 5)))
	d.expectStock(7, 3)
	d.expect("SELECT count(sold_at) FROM item", "0")

	d.exec("UPDATE item SET is_listed = false")
	in.refuses("condition_failed", buy("keep", "cart/1", 1, 2))
	d.exec("UPDATE item SET is_listed = true, stock = stock - 9 WHERE id = 1") // a hold counts even if the rest is overdrawn
	in.commits(buy("keep", "cart/1", 1, 2))
	d.expectStock(-1, 0)
	d.expect("SELECT count(sold_at) FROM item", "1")
	d.exec("UPDATE item SET stock = 5 WHERE id = 1")

	for _, payload := range []string{buy("keep", "cart/1", 1, 1), buy("hold", "cart/3", 1, 4), buy("hold", "cart/3", 1, 3)} {
		onePhase := prepare(payload)
		onePhase.OnePhase = true
		in.vote(onePhase, "yes")
	}
	d.expectStock(1, 3)
	d.exec("UPDATE item SET is_listed = false")
	in.commits(buy("release", "cart/3", 1, 0))
	d.expectStock(4, 0)
	d.awaitHolds(0)
}

func holdsOfUse(_ *testing.T, d *database) {
	d.exec(`CREATE TABLE stock (id int PRIMARY KEY, site varchar(8), item int, quantity numeric(12,2) NOT NULL, allocated numeric(12,2) NOT NULL,
		UNIQUE (site, item), CHECK (allocated <= quantity))`, "INSERT INTO stock VALUES (1, 'north', 7, 5, 0)",
		`CREATE TABLE entry (n serial PRIMARY KEY, site varchar(8), item int, note varchar(9),
		FOREIGN KEY (site, item) REFERENCES stock (site, item))`)
	in := d.start(`operations:
  allocate:
    hold: 30 minutes
    changes: [{use: stock.allocated, by: [item, site]}, {append: entry, values: [site, item, note]}]`)
	allocate := func(variant, name, more string) string {
		return fmt.Sprintf(`{"op":"allocate.%s","hold":%q,"site":"north","item":7%s}`, variant, name, more)
	}
	const state = "SELECT concat(allocated, ' ', (SELECT count(*) FROM entry)) FROM stock"
	in.commits(allocate("hold", "a", `,"amount":2.25`), allocate("hold", "b", `,"amount":2.75`))
	in.refuses("insufficient", allocate("keep", "a", `,"amount":2.26`))
	d.expect(state, "5.00 0")
	in.commits(allocate("keep", "a", `,"amount":2,"note":"paid"`))
	d.expect(state, "4.75 1")
	d.age("true")
	d.awaitHolds(0)
	d.expect(state, "2.00 1")
	in.commits(allocate("hold", "c", `,"amount":3`))
	d.exec("UPDATE stock SET allocated = 1") // the application resets the counter
	in.commits(allocate("release", "c", ""))
	d.expect(state, "0.00 1")
}

func holdsOfClaim(_ *testing.T, d *database) {
	d.withShop()
	in := d.start(heldShop)
	const guest, plain = "SELECT coalesce(guest, 'free') FROM seat", `{"op":"book","name":"1A","guest":"Ada"}`
	const release, unbook = `{"op":"book.release","hold":"a","name":"1A"}`, `{"op":"unbook","name":"1A"}`
	expire := func(want string) {
		d.t.Helper()
		d.age("true")
		d.awaitHolds(0)
		d.expect(guest, want)
	}
	in.rollBack(in.accepts(book("hold", "a", "Ada")))
	in.commits(book("hold", "a", "Adá"))
	in.refuses("taken", book("hold", "b", "Adá"))
	in.refuses("taken", book("keep", "b", "Bo"))
	in.commits(strings.Replace(release, `"a"`, `"b"`, 1))
	in.rollBack(in.accepts(book("keep", "a", "Bo")))
	in.rollBack(in.accepts(release))
	d.expect(guest, "Adá")
	in.commits(book("hold", "a", "Ada"))
	in.rollBack(in.accepts(unbook))
	expire("free")

	in.commits(book("hold", "a", "Ada"))
	in.commits(release)
	d.expect(guest, "free")
	in.commits(book("hold", "a", "anyone"))
	in.commits(book("keep", "a", "Ada"))
	expire("Ada")

	// The application frees a held seat, and the next buyer has the same value.
	for _, next := range [][]string{{plain}, {book("keep", "b", "Ada")}, {book("keep", "a", "Ada")}, {release, plain}} {
		d.exec("UPDATE seat SET guest = NULL")
		in.commits(book("hold", "a", "Ada"))
		d.exec("UPDATE seat SET guest = NULL")
		in.rollBack(in.accepts(next...))
		d.expect(guest, "free")
		in.commits(next...)
		expire("Ada")
	}
	in.commits(unbook)
	in.commits(book("hold", "a", "Ada"), unbook, plain)
	expire("Ada")

	in.commits(unbook)
	in.commits(book("hold", "a", "Ada"))
	paying := in.accepts(book("keep", "a", "Ada"))
	d.exec("UPDATE seat SET guest = NULL", "DELETE FROM "+d.holdTable())
	in.commit(paying)
	d.expect("SELECT kind FROM "+d.incidentTable(), "claim_lost")

	in.commits(book("hold", "a", "Ada"))
	d.exec("UPDATE seat SET guest = 'Grace'")
	in.refuses("taken", book("keep", "a", "Ada"))
	expire("Grace")
}

func holdsYieldToAnotherFilesClaim(_ *testing.T, d *database) {
	d.exec("CREATE TABLE seat (id int PRIMARY KEY, state "+d.either("smallint", "tinyint(1)")+" NOT NULL)", "INSERT INTO seat VALUES (1, 2), (2, 2)")
	const file = `operations:
  book: {claim: seat.state, by: id, from: 2, to: 3, hold: 1h}
  unbook: {claim: seat.state, by: id, from: 3, to: 2}`
	d.start(file).commits(`{"op":"book.hold","hold":"a","id":1}`, `{"op":"book.hold","hold":"a","id":2}`)
	without := d.start(strings.Replace(file, ", hold: 1h", "", 1))
	without.commits(`{"op":"unbook","id":1}`)
	without.commits(`{"op":"book","id":1}`)
	d.age("true")
	d.awaitHolds(0)
	d.expect("SELECT sum(id) FROM seat WHERE state = 3", "1")
}

func holdsAreNotLostWithTheirRow(t *testing.T, d *database) {
	d.withShop()
	in := d.start(strings.Replace(heldShop, "version: v", "version: v, acknowledge: frozen", 1))
	for _, c := range []struct {
		payload string
		free    int
	}{{buy("release", "a", 1, 0), 10}, {buy("keep", "a", 1, 1), 9}, {buy("hold", "a", 1, 1), 8}} {
		in.commits(buy("hold", "a", 1, 4))
		open := in.accepts(c.payload)
		d.exec("UPDATE item SET id = 9 WHERE id = 1")
		if _, err := in.Finish(t.Context(), decision(open, participant.PhaseCommit)); err == nil {
			t.Errorf("%s has committed without its row", c.payload)
		}
		d.exec("UPDATE item SET id = 1 WHERE id = 9")
		in.commit(open)
		d.expect("SELECT stock FROM item WHERE id = 1", fmt.Sprint(c.free))
	}
	if d.kind == "postgres" { // a trigger can skip an update
		d.exec("CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
			"CREATE TRIGGER frozen BEFORE UPDATE ON item FOR EACH ROW EXECUTE FUNCTION skip()")
		d.age("true")
		poller.Await(t, "the hold is reported or gone", func() bool {
			return d.number("SELECT count(*) - count(failure) FROM "+d.holdTable()) == 0
		})
		d.exec("DROP TRIGGER frozen ON item")
		d.awaitHolds(0)
		d.expectStock(9, 0)
	}
}

func holdsOutliveKeysType(_ *testing.T, d *database) {
	d.withShop()
	d.exec("INSERT INTO item VALUES (31, 10, true, NULL, 0)", "UPDATE seat SET name = '7'") // 31 is "1" in hexadecimal
	in := d.start(heldShop)
	in.commits(buy("hold", "a", 31, 4), strings.Replace(book("hold", "a", "Ada"), "1A", "7", 1))
	in.stop()
	d.exec("ALTER TABLE item "+d.either("ALTER id TYPE", "MODIFY id")+" varchar(20)",
		"ALTER TABLE seat "+d.either("ALTER name TYPE int USING name::int", "MODIFY name int"))
	d.age("true")
	d.start(heldShop)
	d.awaitHolds(0)
	d.expect("SELECT concat(max(stock), ' ', (SELECT count(guest) FROM seat)) FROM item", "10 0")
}

func strandedHoldsAreReported(t *testing.T, d *database) {
	d.withShop()
	in := d.start(heldShop)
	in.commits(book("hold", "a", "Ada"))
	undecided := in.accepts(buy("hold", "a", 1, 4))
	d.exec("UPDATE "+d.holdTable()+" SET service = 'former' WHERE used_by IS NULL",
		"UPDATE "+d.holdTable()+" SET due_at = "+d.past(100)+" WHERE due_at IS NOT NULL")
	in.awaitGauge("holds_overdue", 2)
	if got := in.overdue(); !strings.Contains(got, "the service former") || !strings.Contains(got, undecided.Transaction) {
		t.Errorf("the agent lists %s", got)
	}
}

func holdsExpireWithoutTheirFile(_ *testing.T, d *database) {
	d.withShop()
	in := d.start(strings.Replace(heldShop, "1h", "300ms", 1))
	in.commits(buy("hold", "abandoned", 1, 4))
	d.awaitHolds(0)
	d.expectStock(10, 0)
	d.expect("SELECT v FROM item WHERE id = 1", "2")
	in.stop()

	in = d.start(heldShop)
	in.commits(buy("hold", "paying", 1, 4), buy("hold", "abandoned", 1, 3), book("hold", "abandoned", "Ada"))
	paying := in.accepts(buy("keep", "paying", 1, 4))
	in.stop()
	d.age("true")
	d.exec("ALTER TABLE item DROP COLUMN sold_at")
	in = d.start("operations: {}")
	d.awaitHolds(1)
	d.expectStock(6, 4)
	d.expect("SELECT count(guest) FROM seat", "0")
	in.rollBack(paying)
	d.awaitHolds(0)
	d.expectStock(10, 0)
}

// holdsFindTheirRows selects by another key than the primary one, which the application changes.
func holdsFindTheirRows(_ *testing.T, d *database) {
	keys := map[string]string{
		"varchar(20)": `'it''s, "é"'`, "date": "'2030-12-31'", "numeric(9,2)": "-1.5", "boolean": "true",
		d.either("uuid", "binary(16)"): d.either("'0199c82c-c000-7abc-8def-0123456789ab'", "UNHEX('0199c82cc0007abc8def0123456789ab')"),
	}
	file, tables := "operations:\n", []string{}
	for kind, value := range keys {
		name := fmt.Sprint("t.", len(tables))
		table := d.quote(name)
		d.exec("CREATE TABLE "+table+" (k "+kind+" PRIMARY KEY, name int NOT NULL UNIQUE, amount int NOT NULL, intact "+kind+")",
			"INSERT INTO "+table+" VALUES ("+value+", 1, 10, NULL)")
		file += fmt.Sprintf("  op%d: {hold: 1h, changes: [{take: '%q.amount', by: name}, {claim: '%[2]q.intact', by: name, to: %s}]}\n",
			len(tables), name, strings.Replace(value, "UNHEX('0199c82cc0007abc8def0123456789ab')", "0199c82c-c000-7abc-8def-0123456789ab", 1))
		tables = append(tables, table)
	}
	in := d.start(file)
	for i, table := range tables {
		const hold = `{"op":"op%d.hold","hold":"h","name":%d,"amount":%d}`
		in.commits(fmt.Sprintf(hold, i, 1, 5))
		more := in.accepts(fmt.Sprintf(hold, i, 1, 7))
		d.exec("UPDATE " + table + " SET name = 2")
		in.rollBack(more)
		fewer := in.accepts(fmt.Sprintf(hold, i, 2, 4))
		d.exec("UPDATE " + table + " SET name = 3")
		in.commit(fewer)
		d.expect("SELECT amount FROM "+table+" WHERE intact = k", "6")
	}
	d.age("true")
	d.awaitHolds(0)
	for _, table := range tables {
		d.expect("SELECT amount FROM "+table+" WHERE intact IS NULL", "10")
	}
}

func holdsThatFailDelayNoOther(t *testing.T, d *database) {
	d.withShop()
	d.exec("INSERT INTO item VALUES (4, 10, true, NULL, 0)")
	in := d.start(heldShop)
	in.commits(buy("hold", "a", 1, 1), buy("hold", "a", 2, 1), buy("hold", "a", 3, 1), buy("hold", "a", 4, 1), book("hold", "a", "Ada"))
	d.exec("UPDATE item SET stock = 2147483647 WHERE id = 2", "DELETE FROM item WHERE id = 3", "ALTER TABLE seat RENAME TO moved")
	locking, err := d.db.Begin()
	testkit.NoError(t, err)
	defer locking.Rollback() //nolint:errcheck // it has ended, unless the test has failed
	_, err = locking.Exec("UPDATE item SET v = v + 1 WHERE id = 4")
	testkit.NoError(t, err)
	d.age("true")
	d.awaitHolds(4)
	d.expect("SELECT stock FROM item WHERE id = 1", "10")
	in.awaitGauge("holds_overdue", 2)
	if got := in.overdue(); !strings.Contains(got, "item.stock has 1 overdue") || !strings.Contains(got, "no table seat") {
		t.Errorf("the agent lists %s", got)
	}
	testkit.NoError(t, locking.Rollback())
	d.exec("UPDATE item SET stock = 9 WHERE id = 2", "ALTER TABLE moved RENAME TO seat")
	d.awaitHolds(1)
	d.expect("SELECT concat(sum(stock), ' ', (SELECT count(guest) FROM seat)) FROM item", "30 0")
	d.exec("UPDATE " + d.holdTable() + " SET failing_since = " + d.past(24*60*60))
	d.awaitHolds(0)
	in.awaitGauge("holds_overdue", 0)
}

func holdsWaitForMissingRow(t *testing.T, d *database) {
	d.withShop()
	in := d.start(heldShop)
	in.commits(buy("hold", "a", 1, 4))
	d.exec("DELETE FROM item WHERE id = 1")
	d.exec(fmt.Sprintf("UPDATE %s SET expires_at = %s, due_at = %s", d.holdTable(), d.past(100), d.past(1)))
	rowless := func() string {
		return fmt.Sprint(in.listing().RowlessHolds)
	}
	poller.Await(t, "the hold is listed", func() bool { return strings.Contains(rowless(), "item.stock has 1 expired: the row is missing") })
	if got := in.overdue(); got != "map[]" {
		t.Errorf("the agent lists %s as overdue", got)
	}
	d.exec("INSERT INTO item VALUES (1, 6, true, NULL, 0)", "UPDATE "+d.holdTable()+" SET due_at = "+d.past(1))
	d.awaitHolds(0)
	d.expectStock(10, 0)
	poller.Await(t, "the hold is no longer listed", func() bool { return rowless() == "map[]" })
}

func holdsReportShortCounter(t *testing.T, d *database) {
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, allocated int NOT NULL)", "INSERT INTO stock VALUES (1, 0), (2, 0)")
	in := d.start("operations: {buy: {use: stock.allocated, by: id, max: 9, hold: 1h}}")
	for range 2 { // a row has one incident
		in.commits(buy("hold", "a", 1, 3), buy("hold", "a", 2, 3))
		d.exec("UPDATE stock SET allocated = 1 WHERE id = 2") // a stale save
		d.age("true")
		d.awaitHolds(0)
		d.expect("SELECT sum(allocated) FROM stock", "0")
		d.expect("SELECT concat(count(*), ' ', max(kind)) FROM "+d.incidentTable(), "1 hold_short")
	}
	in.awaitShortfall("stock.allocated with id = 2 was 1 while its holds had 3")
}

func holdsReportHiddenShortfall(t *testing.T, d *database) {
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, allocated int NOT NULL)", "INSERT INTO stock VALUES (1, 0), (2, 0), (3, 0), (4, 0)")
	// The periodic check must not find the shortfalls first.
	in := d.startAdjusted("operations: {buy: {use: stock.allocated, by: id, max: 9, hold: 1h}}", func(settings *agent.Settings) {
		setExpiryInterval(settings, time.Hour)
	})
	const sale = `{"op":"buy","id":%d,"amount":1}`
	ofSales := "SELECT count(*) FROM " + d.incidentTable() + " WHERE kind = 'hold_short' AND subject LIKE '%was less than its holds'"
	in.commits(buy("hold", "a", 4, 2), buy("hold", "b", 4, 1))
	in.commits(fmt.Sprintf(sale, 4), buy("keep", "a", 4, 1), buy("release", "b", 4, 0))
	d.expect(ofSales, "0")
	for i, hides := range []string{fmt.Sprintf(sale, 1), buy("keep", "a", 2, 1), buy("release", "a", 3, 0)} {
		in.commits(buy("hold", "a", i+1, 1))
		d.exec(fmt.Sprint("UPDATE stock SET allocated = 0 WHERE id = ", i+1)) // a stale save
		in.commits(hides)
		d.expect(ofSales, fmt.Sprint(i+1))
	}
	poller.Await(t, "the incident is listed", func() bool {
		listed := in.listing().Incidents
		return strings.Contains(fmt.Sprint(listed), "stock.allocated with id = 1 was less than its holds")
	})
}

func holdsAreNeverShortened(_ *testing.T, d *database) {
	d.withShop()
	in := d.start(heldShop + `
  pay: {take: item.stock, by: id, hold: 10h}
  board: {claim: seat.guest, by: name, hold: 10h}
`)
	lastingHours := func(hours int) string {
		return fmt.Sprintf("SELECT count(*) FROM %s WHERE due_at = expires_at AND expires_at > %s", d.holdTable(), d.past(60-hours*3600))
	}
	in.commits(buy("hold", "a", 1, 1), book("hold", "a", "Ada"))
	d.expect(lastingHours(10), "0")
	in.commits(`{"op":"pay.hold","hold":"a","id":1,"amount":1}`, `{"op":"board.hold","hold":"a","name":"1A","guest":"Ada"}`)
	in.commits(buy("hold", "a", 1, 2), book("hold", "a", "Ada"))
	d.expect(lastingHours(10), "2")
	d.expectStock(8, 2)
}

func holdsNeedTheirTable(t *testing.T, d *database) {
	d.withShop()
	d.start(declaredBank).stop() // creates the agent's tables
	admin, role := *d, "r"+strings.ToLower(rand.Text()[:10])
	account := d.either(role, role+"@'127.0.0.1'")
	d.exec("CREATE USER " + account)
	for _, table := range []string{"item", "seat", "assent_outcome", "assent_watermark", "assent_cluster"} {
		d.exec("GRANT SELECT, INSERT, UPDATE, DELETE, TRIGGER ON " + table + " TO " + account)
	}
	d.dsn = strings.Replace(d.dsn, d.either("postgres@", "app@"), role+"@", 1)
	if problems := d.check(heldShop).Problems; len(problems) != 2 || !strings.Contains(problems[0], "buy: its holds need the table") {
		t.Errorf("--check reports %q", problems)
	}
	in := d.start(heldShop)
	in.vote(prepare(buy("hold", "a", 1, 1)), "no .*is disabled.*its holds need the table")
	in.commits(`{"op":"buy","id":1,"amount":1}`, `{"op":"book","name":"1A","guest":"Ada"}`)
	if d.kind == "postgres" {
		d.exec(postgres.ChangeSchema)
	} else {
		admin.start(heldShop).stop()
		d.exec("GRANT SELECT, INSERT, UPDATE, DELETE ON " + d.holdTable() + " TO " + account)
	}
	in.awaitVote(buy("hold", "a", 1, 1), "yes")
	in.commits(buy("hold", "a", 1, 4))
	d.age("true")
	d.awaitHolds(0)
	d.expectStock(9, 0)
}

// A dump of the application's schema alone lacks the table. An empty one would hide that the held stock is lost.
func holdsAreMissedAfterPartialDump(t *testing.T, d *database) {
	d.withShop()
	in := d.start(heldShop)
	in.commits(`{"op":"book","name":"1A","guest":"Ada"}`)
	in.stop()
	d.exec("DROP TABLE " + d.holdTable()) // nothing was held yet
	in = d.start(heldShop)
	in.commits(buy("hold", "a", 1, 4))
	in.stop()
	d.exec("DROP TABLE " + d.holdTable())
	if d.kind == "postgres" {
		if _, err := d.db.Exec(postgres.ChangeSchema); !strings.Contains(fmt.Sprint(err), "has had holds") {
			t.Errorf("the schema's script: %v; want it to report the loss", err)
		}
	}
	if problems := d.check(heldShop).Problems; len(problems) == 0 || !strings.Contains(problems[0], "has had holds") {
		t.Errorf("--check reports %q", problems)
	}
	in = d.start(heldShop)
	in.vote(prepare(buy("keep", "a", 1, 4)), "no .*is disabled.*has had holds.*--allow-recreated-tables")
	in.commits(`{"op":"buy","id":1,"amount":1}`)
	in.stop()
	d.start(heldShop, "--allow-recreated-tables").commits(buy("hold", "b", 1, 2))
	d.expectStock(3, 2)
}

func holdsAreLimited(t *testing.T, d *database) {
	d.withShop()
	d.exec("CREATE TABLE coupon (code varchar(700) PRIMARY KEY, n int NOT NULL)", "INSERT INTO coupon VALUES (repeat('é', 600), 1)")
	in := d.start(heldShop+"  redeem: {take: coupon.n, by: code, amount: 1, hold: 1h}", "--max-holds=2")
	in.refuses("invalid_value", `{"op":"redeem.hold","hold":"a","code":"`+strings.Repeat("é", 600)+`"}`)
	in.commits(buy("hold", "a", 1, 1), buy("hold", "b", 1, 1))
	in.awaitVote(buy("hold", "c", 1, 1), "--max-holds")
	if in.listing().DisabledOperations["buy.hold"] == "" {
		t.Error("the agent does not report its limit")
	}
	in.commits(buy("keep", "a", 1, 1))
	in.awaitVote(buy("hold", "c", 1, 1), "yes")
}

func holdsWaitForDumpToLoad(t *testing.T, d *database) {
	d.withShop()
	in := d.start(heldShop)
	in.commits(buy("hold", "a", 1, 4))
	const identity = " WHERE shards = -3 AND shard = 0" // a dump has another, or has yet to load it
	d.exec("UPDATE assent_watermark SET forgotten = reverse(forgotten)" + identity)
	d.exec(fmt.Sprintf("UPDATE %s SET expires_at = %s, due_at = %[2]s", d.holdTable(), d.past(100)))
	in.awaitGauge("holds_overdue", 1) // each count follows an attempt
	d.expectStock(6, 4)
	d.exec("UPDATE assent_watermark SET forgotten = reverse(forgotten)" + identity)
	d.awaitHolds(0)
	d.expectStock(10, 0)
}

func holdsOfFileWithoutThem(t *testing.T, d *database) {
	d.withShop()
	without := strings.ReplaceAll(heldShop, ", hold: 1h", "")
	d.start(without).commits(`{"op":"book","name":"1A","guest":"Ada"}`)
	if _, err := d.db.Exec("SELECT 1 FROM " + d.holdTable()); err == nil {
		t.Error("the agent has created the table of holds")
	}
	plain, _, _ := strings.Cut(d.check(without).Derived, "  book:")
	if held := d.check(heldShop).Derived; !strings.HasPrefix(held, plain) {
		t.Errorf("hold has changed the plain take from\n%s\nto\n%s", plain, held)
	}
}

// copyHold gives the only hold n - 1 copies of 1 unit, each on the row that the expression selects by the copy's number i.
func (d *database) copyHold(n int, row string) {
	d.t.Helper()
	digits := "(SELECT 0 AS d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5 UNION SELECT 6 UNION SELECT 7 " +
		"UNION SELECT 8 UNION SELECT 9)"
	numbers := fmt.Sprintf("(SELECT a.d + 10 * b.d + 100 * c.d + 1000 * e.d + 10000 * f.d AS i FROM %[1]s a, %[1]s b, %[1]s c, %[1]s e, %[1]s f) s", digits)
	d.exec(fmt.Sprintf(`INSERT INTO %s (target, row_key, name, kind, service, amount, expires_at, due_at, recipe)
		SELECT target, %s, concat('copy/', i), kind, service, 1, expires_at, due_at, recipe FROM %[1]s, %[3]s WHERE i BETWEEN 1 AND %[4]d`,
		d.holdTable(), d.either("concat('[', "+row+", ']')", row), numbers, n-1))
}

func holdsInPages(t *testing.T, d *database) {
	const holds, buyers = 1500, 4
	d.withShop()
	agents := []*instance{d.start(heldShop), d.start(heldShop)}
	agents[0].commits(buy("hold", "first", 1, 1))
	d.copyHold(holds, "1 + i % 3")
	d.exec("UPDATE item SET stock = 1000000")
	d.age("true")
	sold := make([]int, buyers)
	concurrently(buyers, func(i int) {
		for sold[i] == 0 || d.number("SELECT count(*) FROM "+d.holdTable()+" WHERE due_at IS NOT NULL") > 0 && !t.Failed() {
			agents[i%2].commits(`{"op":"buy","id":1,"amount":1}`)
			sold[i]++
		}
	})
	d.expect("SELECT sum(stock) FROM item", fmt.Sprint(3000000+holds-sold[0]-sold[1]-sold[2]-sold[3]))
	poller.Await(t, "the agents have counted each hold once", func() bool {
		return agents[0].counter("holds_expired")+agents[1].counter("holds_expired") == holds
	})
}

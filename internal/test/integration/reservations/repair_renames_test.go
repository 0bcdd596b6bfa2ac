//go:build integration

package reservations

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

var renameCases = cases{
	"a repair follows renamed columns": renaming{
		statements: []string{"ALTER TABLE item RENAME COLUMN allocated TO reserved", "ALTER TABLE item RENAME COLUMN guest TO holder"},
		edits:      []string{"allocated", "reserved", "guest", "holder"},
		renamed:    "{columns: {item.allocated: reserved, item.guest: holder}}",
	}.isRepaired,
	"a repair follows a renamed key": renaming{
		statements: []string{"ALTER TABLE item RENAME COLUMN code TO sku", "ALTER TABLE item RENAME COLUMN id TO `item id`"},
		edits:      []string{"code", "sku"},
		renamed:    "{columns: {item.code: sku, item.id: item id}}",
	}.isRepaired,
	"a repair follows a renamed table": renaming{
		statements: []string{"ALTER TABLE item RENAME COLUMN code TO sku", "ALTER TABLE item RENAME TO items"},
		edits:      []string{"item", "items", "code", "sku"},
		renamed:    "{tables: {item: items}, columns: {item.code: sku}}",
	}.isRepaired,
	"a repair rejects other changes": repairRejectsOtherChanges,
}

// The operations select a row by code, so facts and holds have its primary key.
const renamedShop = `
operations:
  buy: {use: item.allocated, by: code, max: 99, touch: sold_at, version: v, hold: 1h}
  refund: {free: item.allocated, by: code}
  book: {claim: item.guest, by: code, hold: 1h}
`

// renaming is a migration, with the edits that make the file and the test's queries fit it.
type renaming struct {
	statements []string
	edits      []string // pairs of old and new text
	renamed    string
}

// isRepaired leaves a reservation of each form open during the migration, once for each decision. Each has a row of its own.
// That row begins with 10 units sold, a hold on 3 more, and a hold on its guest.
func (m renaming) isRepaired(t *testing.T, d *database) {
	forms := []struct{ payload, committed string }{ // the row once its holds have expired; after a rollback it is "10 free"
		{`"op":"buy","amount":2`, "12 free"},
		{`"op":"refund","amount":12`, "0 free"}, // it must leave the 3 that are held
		{`"op":"buy.hold","hold":"cart","amount":2`, "10 free"},
		{`"op":"buy.hold","hold":"new","amount":2`, "10 free"},
		{`"op":"buy.keep","hold":"cart","amount":2`, "12 free"},
		{`"op":"buy.keep","hold":"cart","amount":5`, "15 free"},
		{`"op":"buy.release","hold":"cart"`, "10 free"},
		{`"op":"book.hold","hold":"cart","guest":"Bo"`, "10 free"},
		{`"op":"book.keep","hold":"cart","guest":"Bo"`, "10 Bo"},
		{`"op":"book.release","hold":"cart"`, "10 free"},
	}
	d.exec(`CREATE TABLE item (id int PRIMARY KEY, code int NOT NULL UNIQUE, allocated int NOT NULL DEFAULT 10,
		guest varchar(20), sold_at timestamp NULL, v int NOT NULL DEFAULT 0)`)
	in := d.start(renamedShop)
	var calls []*participant.Call
	for code := range 2 * len(forms) {
		d.exec(fmt.Sprintf("INSERT INTO item (id, code) VALUES (%d, %d)", 100+code, code))
		onRow := func(fields string) string { return fmt.Sprintf(`{%s,"code":%d}`, fields, code) }
		in.commits(onRow(`"op":"buy.hold","hold":"cart","amount":3`), onRow(`"op":"book.hold","hold":"cart","guest":"Ada"`))
		calls = append(calls, in.accepts(onRow(forms[code/2].payload)))
	}
	in.stop()
	for _, statement := range m.statements {
		d.exec(strings.ReplaceAll(statement, "`", d.either(`"`, "`")))
	}
	edit := strings.NewReplacer(m.edits...).Replace
	file := edit(renamedShop) + "renamed: " + m.renamed
	in = d.start(file)

	stuck := 0
	for code, c := range calls {
		phase := []participant.Phase{participant.PhaseCommit, participant.PhaseRollback}[code%2]
		if _, err := in.Finish(t.Context(), decision(c, phase)); err != nil { // not every decision uses an old name
			stuck++
			in.expectRepair(c, outcome.Repair{Decision: outcome.Kind(phase)}, outcome.Retried)
		}
	}
	if stuck == 0 {
		t.Error("no reservation needed a repair")
	}
	if in.expectInDoubt(0); t.Failed() {
		return
	}
	d.expect("SELECT count(*) FROM "+d.incidentTable()+" WHERE kind = 'free_short'", "1") // the refund has found the moved hold
	in.stop()
	d.age("true")
	d.start(file) // moves the holds that were in use, without the pause of a running agent
	d.awaitHolds(0)
	for code := range calls {
		want := []string{forms[code/2].committed, "10 free"}[code%2]
		d.expect(edit(fmt.Sprint("SELECT concat(allocated, ' ', coalesce(guest, 'free')) FROM item WHERE code = ", code)), want)
	}
}

func repairRejectsOtherChanges(_ *testing.T, d *database) {
	d.exec("CREATE TABLE item (id int PRIMARY KEY, stock int NOT NULL, spare int NOT NULL, state varchar(9) NOT NULL)",
		"INSERT INTO item VALUES (1, 10, 10, 'stock')", "CREATE TABLE gift (id int PRIMARY KEY, units int NOT NULL)")
	const (
		before = `operations: {buy: {changes: [{take: item.stock, by: id}, {claim: item.state, by: id, from: stock, to: sold}]}}`
		after  = `operations: {buy: {changes: [{take: item.units, by: sku}, {claim: item.state, by: sku, from: stock, to: sold}]}}
renamed: {columns: {item.stock: units, item.id: sku}}`
	)
	in := d.start(before)
	c := in.accepts(`{"op":"buy","id":1,"amount":3}`)
	in.stop()
	d.exec("ALTER TABLE item RENAME COLUMN stock TO units", "ALTER TABLE item RENAME COLUMN id TO sku",
		"ALTER TABLE item ADD code int NOT NULL DEFAULT 1 UNIQUE")
	repair := func(file, want string) {
		in := d.start(file)
		defer in.stop()
		in.expectRepair(c, outcome.Repair{Decision: outcome.Rollback}, want)
	}
	for _, edits := range [][]string{
		{"item.stock: units, ", ""},
		{"item.stock: units", "gift.stock: units"},
		{"take: item.units", "max: 99, use: item.units"},
		{"take: item.units", "take: item.spare"},
		{"take: item.units", "take: item.spare", "item.stock: units", "item.stock: units, item.units: spare"},
		{"take: item.units, by: sku", "take: gift.units, by: id", "renamed: {", "renamed: {tables: {item: gift}, "},
		{"take: item.units", "amount: 1, take: item.units"},
		{"take: item.units", "amount: count, take: item.units"},
		{"by: sku", "by: code"},
		{"from: stock", "from: units"},
	} {
		repair(strings.NewReplacer(edits...).Replace(after), wire.RepairRejection+"buy has changed in more than")
	}
	d.expect("SELECT concat(units, state, spare) FROM item", "7sold10")
	repair(after, outcome.Retried)
	d.expect("SELECT concat(units, state, spare) FROM item", "10stock10")
}

//go:build integration

package reservations

import (
	"strings"
	"testing"
)

func everyWriteRaisesTheVersion(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, cents bigint NOT NULL, owner varchar(9), seen timestamp NULL, lock_version smallint)",
		"INSERT INTO wallet VALUES (1, 100, NULL, NULL, NULL), (2, 100, NULL, NULL, 32767)")
	const file = `
operations:
  pay: {take: wallet.cents, by: id, version: lock_version, touch: seen}
  fund: {give: wallet.cents, by: id, version: lock_version}
  own: {claim: wallet.owner, by: id, version: lock_version}
  open: {insert: wallet, values: [id, cents], version: lock_version}
  forgetful: {give: wallet.cents, by: id}
  deliberate: {give: wallet.cents, by: id, version: false}
`
	report := d.check(file)
	if len(report.Problems)+len(report.Warnings) > 0 || len(report.Notes) != 1 || !strings.Contains(report.Notes[0], "forgetful: if the application") {
		t.Errorf("got %q, %q and %q; want only a note about forgetful", report.Problems, report.Warnings, report.Notes)
	}
	in := d.start(file)
	const version = "SELECT lock_version FROM wallet WHERE id = "
	paid := in.accepts(`{"op":"pay","id":1,"amount":30}`)
	d.expect(version+"1", "1")
	in.commit(paid)
	d.expect(version+"1", "2")
	in.rollBack(in.accepts(`{"op":"pay","id":1,"amount":30}`))
	d.expect(version+"1", "4")
	in.rollBack(in.accepts(`{"op":"own","id":1,"owner":"Ada"}`))
	d.expect(version+"1", "6")
	in.commit(in.accepts(`{"op":"fund","id":2,"amount":1}`))
	d.expect(version+"2", "1")
	in.commit(in.accepts(`{"op":"open","id":3,"cents":0}`))
	d.expect(version+"3", "1")
}

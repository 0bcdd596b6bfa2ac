//go:build integration

package reservations

import (
	"net/url"
	"strings"
	"testing"
)

func TestOutputSettingsOnPostgres(t *testing.T) {
	d := postgresServer(t, false, "bytea_output = escape", "DateStyle = 'German, DMY'", "IntervalStyle = sql_standard",
		"TimeZone = 'Asia/Kathmandu'", "extra_float_digits = -3", "standard_conforming_strings = off")(t)
	readsItsOwnColumns(d)

	const show = `
operations:
  show:
    locks: [{key: settings, mode: shared}]
    reserve: [{sql: "SELECT current_setting('bytea_output') AS bytes, DATE '2030-01-02' AS day"}]
    confirm: [{sql: SELECT 1}]
`
	d.start(show).vote(prepare(`{"op":"show"}`), `yes .*"escape".*"02\.01\.2030"`)
}

func TestOutputSettingsOnMySQL(t *testing.T) {
	d := mysqlServer(t)(t)
	separator := "?"
	if strings.Contains(d.dsn, "?") {
		separator = "&"
	}
	d.dsn += separator + url.Values{
		"sql_mode":  {"ANSI,STRICT_ALL_TABLES,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH"},
		"time_zone": {"+05:45"}, "lc_time_names": {"de_DE"}, "div_precision_increment": {"0"},
	}.Encode()
	readsItsOwnColumns(d)
}

// readsItsOwnColumns has a second agent continue from the outcome rows, facts and holds that a first agent has stored.
func readsItsOwnColumns(d *database) {
	const file = heldShop + `
  open: {insert: card, values: [code]}
  look: {read: item.stock, by: id}
`
	const cart, guest = `cart\ü`, `Zoë \x41`
	d.withShop()
	d.exec("CREATE TABLE card (n serial, code varchar(8) NOT NULL UNIQUE, rate float NOT NULL DEFAULT 0.1, PRIMARY KEY (n))")
	first := d.start(file)
	first.commits(buy("hold", cart, 1, 2), book("hold", cart, guest))
	first.commits(buy("hold", "abandoned", 1, 3))
	kept := first.accepts(book("keep", cart, guest), buy("keep", cart, 1, 2))
	opened := first.accepts(`{"op":"open","code":"ü\\"}`)
	const stock = `yes .*"stock":10`
	looked := first.vote(prepare(`{"op":"look","id":2}`), stock)
	first.stop()

	second := d.start(file)
	second.expectInDoubt(3)
	second.vote(looked, stock)
	second.commit(looked)
	second.commit(kept)
	second.rollBack(opened)
	d.age("name = 'abandoned'")
	d.awaitHolds(0)
	d.expectStock(8, 0)
	d.expect("SELECT guest FROM seat", guest)
	d.expect("SELECT count(*) FROM card", "0")
}

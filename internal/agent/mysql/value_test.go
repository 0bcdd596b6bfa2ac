//go:build integration

package mysql

import (
	"fmt"
	"net/url"
	"strconv"
	"testing"
)

// Each value is written as an argument and read back as a result.
func TestValuesRoundTrip(t *testing.T) {
	f := newFixture(t)
	a := f.open(withDSN(f.dsn + "?sql_mode=STRICT_ALL_TABLES&time_zone=%2B02:00&parseTime=true&charset=latin1"))
	document := `{"a":[1,"é\\\""]}`
	documentResult := document
	if f.server.MariaDB { // MariaDB's JSON type is text
		documentResult = strconv.Quote(document)
	}
	cases := []struct{ column, placeholder, arg, want string }{
		{"bigint unsigned", "?", "18446744073709551615", ""},
		{"bigint", "?", "-9223372036854775808", ""},
		{"int(5) zerofill", "?", "42", ""},
		{"bigint(22) zerofill", "?", "18446744073709551615", ""},
		{"decimal(65,30)", "?", "12345678901234567890123456789012345.123456789012345678901234567891", ""},
		{"decimal(30,2)", "10000000000000000000.00 - ?", "0.01", "9999999999999999999.99"},
		{"decimal(30,8)", "10000000000000000000 + ?", "1e-8", "10000000000000000000.00000001"},
		{"decimal(30,2)", "?", `"-1234567890123456789012.50"`, "-1234567890123456789012.50"},
		{"decimal(8,2) zerofill", "?", "0.5", "0.50"},
		{"float", "?", "0.1", ""},
		{"double", "?", "0.30000000000000004", ""},
		{"double", "?", "1.7976931348623157e308", "1.7976931348623157e+308"},
		{"bit(1)", "?", "true", "1"},
		{"bit(8)", "?", "49", ""}, // 49 is also the ASCII code of the digit "1"
		{"bit(64)", "?", "18446744073709551615", ""},
		{"boolean", "?", "false", "0"},
		{"year", "?", "2026", ""},
		{"date", "?", `"0000-00-00"`, ""},
		{"datetime(6)", "?", `"2026-03-29 02:30:00.000001"`, ""},
		{"datetime", "?", `"2026-01-02T03:04:05"`, `"2026-01-02 03:04:05"`},
		{"timestamp null", "FROM_UNIXTIME(?)", "86400", `"1970-01-02 02:00:00"`},
		{"time", "?", `"-838:59:59"`, ""},
		{"json", "?", document, documentResult},
		{"varchar(20)", "?", `"😀 \u0000\\ ' \" ?\n"`, ""},
		{"varchar(20) collate utf8mb4_bin", "?", `"😀"`, ""},
		{"varchar(20) character set latin1", "?", `"é\\€"`, ""},
		{"varchar(20)", "?", `""`, ""},
		{"text", "?", "null", ""},
		{"enum('a','b')", "?", `"b"`, ""},
		{"set('a','b')", "?", `"a,b"`, ""},
		{"binary(3)", "UNHEX(?)", `"00ff"`, `"00ff00"`},
		{"varbinary(3)", "UNHEX(?)", `""`, ""},
		{"longblob", "UNHEX(?)", `"deadbeef"`, ""},
		{"point", "ST_GeomFromText(?)", `"POINT(0 0)"`, `"00000000010100000000000000000000000000000000000000"`},
	}
	columns := "id int PRIMARY KEY"
	for i, c := range cases {
		columns += fmt.Sprintf(", c%d %s", i, c.column)
	}
	f.exec("CREATE TABLE sample (" + columns + ")")
	for i, c := range cases {
		if c.want == "" {
			c.want = c.arg
		}
		a.write(stmt(fmt.Sprintf("INSERT INTO sample (id, c%d) VALUES (%d, %s)", i, i, c.placeholder), c.arg))
		a.expectRow(`{"v":`+c.want+`}`, fmt.Sprintf("SELECT c%d AS v FROM sample WHERE id = %d", i, i))
	}
	a.refuses(`add + 0 to column "v"`, stmt("SELECT COALESCE(MAX(c13), MAX(c12)) AS v FROM sample")) // sent as the digits "49"
	a.expectRow(`{"v":49}`, "SELECT COALESCE(MAX(c13), MAX(c12)) + 0 AS v FROM sample")
	a.expectRow(`{"id":25}`, "SELECT id FROM sample WHERE c25 = ? LIMIT ?", `"É\\€"`, "1") // compared in the column's collation
	a.expectRow(`{"v":12345678901234567.79}`, "SELECT 12345678901234567.89 - ? AS v", `"0.10"`)
	a.expectRow(`{"v":9007199254740993}`, "SELECT ? * 1 AS v", `"9007199254740993"`)
	a.expectRow(`{"v":"007"}`, "SELECT ? AS v", `"007"`)
	a.expectRow(`{"n":2}`, "SELECT count(*) AS n FROM sample WHERE id IN (?)", "[1, 2]")
	a.expectRow(`{"n":0}`, "SELECT count(*) AS n FROM sample WHERE c28 NOT IN (?)", `["a", "b"]`)
	a.refuses("Error 1366", stmt("UPDATE sample SET c25 = ?", `"😀"`))
	a.refuses("Error 1264", stmt("UPDATE sample SET c0 = ?", "-1"))
}

// The servers print a FLOAT with six digits. The guide recommends this cast.
func TestCastKeepsDigitsOfFloat(t *testing.T) {
	f := newFixture(t, "CREATE TABLE reading (id int PRIMARY KEY, level float)", "INSERT INTO reading VALUES (1, 16777215)")
	f.open().expectRow(`{"level":16777215}`, "SELECT CAST(level AS DOUBLE) AS level FROM reading")
}

func TestTimesWithZoneAreConvertedForTimeColumns(t *testing.T) {
	f := newFixture(t, "CREATE TABLE visit (id int PRIMARY KEY, note varchar(50), due datetime(3), seen timestamp NULL)")
	a := f.open(withDSN(f.dsn + "?time_zone=%2B02:00"))
	const utc, west, local = `"2026-01-02T23:04:05Z"`, `"2026-01-02T17:34:05.000-05:30"`, "2026-01-03 01:04:05"
	a.write(
		stmt("INSERT INTO visit VALUES (1, ?, ?, ?)", utc, utc, west),
		stmt("INSERT INTO visit (`seen`, id, DUE, note) VALUES (?, LEAST(2, 9), ?, ?), (?, 3, ?, ?)", utc, west, utc, west, utc, utc),
		stmt("INSERT INTO visit SET id = 4, seen = ?", west),
		stmt("UPDATE visit v SET v.due = ?, note = ? WHERE id = 4 AND seen = ?", west, utc, utc),
	)
	a.expectRow(`{"note":`+utc+`,"due":"`+local+`.000","seen":"`+local+`"}`, "SELECT DISTINCT note, due, seen FROM visit")
	for condition, args := range map[string][]string{
		"due = ?": {utc}, "v.seen <= ?": {west}, "? >= v.due": {utc}, "due BETWEEN ? AND ?": {utc, west}, "? BETWEEN due AND seen": {utc},
		"due IN (?)": {"[" + utc + "]"}, "seen IN (NULL, ?)": {west}, "COALESCE(due, seen) = CAST(? AS DATETIME(6))": {utc}, "note = ?": {utc},
	} {
		a.expectRow(`{"n":4}`, "SELECT count(*) AS n FROM account a JOIN visit v USING (id) WHERE "+condition, args...)
	}
	for _, day := range []string{"1931-05-06", "2026-05-06", "2400-02-29"} {
		a.write(stmt("UPDATE visit SET due = ?", `"`+day+`T10:00:00.125Z"`))
		a.expectRow(`{"due":"`+day+` 12:00:00.125"}`, "SELECT DISTINCT due FROM visit")
	}
	a.expectRow(`{"v":`+utc+`}`, "SELECT ? AS v", utc)
	a.refuses("Error 1292", stmt("UPDATE visit SET due = ?", `"2026-02-30T00:00:00Z"`))
}

func TestStatementsWorkAcrossSQLModes(t *testing.T) {
	f := newFixture(t)
	modes := []string{"", "TRADITIONAL", "ANSI", "NO_BACKSLASH_ESCAPES", "ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH"}
	if f.server.MariaDB {
		modes = append(modes, "ORACLE", "MSSQL")
	}
	for _, mode := range modes {
		a := f.open(withDSN(f.dsn + "?sql_mode=" + url.QueryEscape("'"+mode+"'")))
		for _, text := range []string{`"it's"`, `"\\"`, `"\\' OR 1 -- "`, `"\" ? /*"`} {
			a.expectRow(`{"v":`+text+`,"w":"?'"}`, "SELECT ? AS v, '?''' AS w -- ?", text)
		}
		a.write(withdraw(1, 1), insertEffect(mode+"."))
		a.refuses("expected 1 rows", withdraw(77, 1))
		a.Close()
	}
	f.expect("SELECT balance FROM account WHERE id = 1", fmt.Sprint(100-len(modes)))
}

// A function's SET sql_mode ends with the function, but the server may go on reporting it to the driver, which
// escapes the SDK's arguments accordingly.
func TestSQLModeSetByAFunctionDoesNotBreakEscaping(t *testing.T) {
	f := newFixture(t, "CREATE FUNCTION switch_mode(mode text) RETURNS int BEGIN SET SESSION sql_mode = mode; RETURN 1; END")
	for session, function := range map[string]string{"STRICT_ALL_TABLES": "NO_BACKSLASH_ESCAPES", "NO_BACKSLASH_ESCAPES": "STRICT_ALL_TABLES"} {
		a := f.open(withDSN(f.dsn + "?sql_mode=" + session))
		c := prepareCall(newID(), op(withdraw(1, 1), stmt("SELECT switch_mode(?) AS a, ? AS b", `"`+function+`"`, `"\\'"`)))
		c.OnePhase = true
		first, err := a.Prepare(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if stored := a.vote(c, "yes", ""); fmt.Sprintf("%s", stored.Results) != fmt.Sprintf("%s", first.Results) {
			t.Errorf("returned %s, but stored %s", first.Results, stored.Results)
		}
	}
}

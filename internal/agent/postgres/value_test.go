//go:build integration

package postgres

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/participant"
)

// Results keep the server's exact digits, in valid JSON.
func values(t *testing.T, b *fixture) {
	a := start(t, b.database(t)+"&timezone=Asia/Kolkata", nil)
	for expression, want := range map[string]string{
		`0.1::real`:                            `0.1`,
		`0.1::float8 + 0.2`:                    `0.30000000000000004`,
		`'-infinity'::float8`:                  `"-Infinity"`,
		`'NaN'::numeric`:                       `"NaN"`,
		`1.50`:                                 `1.50`,
		`9007199254740993`:                     `9007199254740993`,
		`'0044-03-15 BC'::date`:                `"0044-03-15 BC"`,
		`'12000-01-01'::date`:                  `"12000-01-01"`,
		`'infinity'::date`:                     `"infinity"`,
		`'2024-06-01 12:00'::date`:             `"2024-06-01"`,
		`timestamp '2024-06-01 12:0'`:          `"2024-06-01 12:00:00"`,
		`timestamptz 'infinity'`:               `"infinity"`,
		`timestamptz '0044-03-15 12:00+00 BC'`: `"0044-03-15 17:53:28+05:53:28 BC"`,
		`ARRAY[1,2]`:                           `"{1,2}"`,
		`true`:                                 `true`,
		`NULL::int`:                            `null`,
		`' {"b": [1.0, "ü"]}'::json`:           `{"b":[1.0,"ü"]}`,
		`'{"b": null}'::jsonb`:                 `{"b":null}`,
		`'\\x00ff'::bytea`:                     `"\\x00ff"`,
		`'<a/>'::text`:                         `"\u003ca/\u003e"`,
	} {
		payload, err := json.Marshal(map[string]any{"statements": []any{map[string]string{"sql": `SELECT ` + strings.ReplaceAll(expression, `\\`, `\`) + ` AS v`}}})
		if err != nil {
			t.Fatal(err)
		}
		v := vote(t, a, prepareCall(newID(), string(payload)), "read_only", "")
		if got := string(v.Results[0]); got != `{"statements":[{"row_count":1,"rows":[{"v":`+want+`}]}]}` {
			t.Errorf("%s: %s, want %s", expression, got, want)
		}
	}
	v := vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT timestamptz '2024-06-01 12:00:00.5+02' AS at"}`)), "read_only", "")
	var told struct {
		Statements []struct{ Rows []struct{ At string } }
	}
	if err := json.Unmarshal(v.Results[0], &told); err != nil {
		t.Fatal(err)
	}
	if at, err := time.Parse(time.RFC3339, told.Statements[0].Rows[0].At); err != nil || !at.Equal(time.Date(2024, 6, 1, 10, 0, 0, 5e8, time.UTC)) {
		t.Errorf("%s: time = %v, %v; want 2024-06-01T10:00:00.5Z", v.Results, at, err)
	}
	vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT a.id, b.id FROM account a JOIN account b USING (id)"}`)), "no", `two columns named "id": give them distinct names with AS`)
	id := newID()
	vote(t, a, prepareCall(id, op(`{"sql":"WITH a AS (DELETE FROM account WHERE id = 9 RETURNING id) UPDATE account SET note = 'x' FROM a WHERE account.id < a.id","expect":{"rows":8}}`)), "yes", "")
	finish(t, a, id, participant.PhaseRollback, participant.OutcomeRolledBack)
}

// A bytea is returned as hex, regardless of bytea_output.
func TestByteaIsAlwaysReturnedAsHex(t *testing.T) {
	for text, want := range map[string]string{`\x00ff`: `\x00ff`, `a\\b\000\377`: `\x615c6200ff`, ``: `\x`} {
		if got := hexBytes([]byte(text)); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

// A JSON array becomes a PostgreSQL array if its parameter has an array type, and otherwise stays JSON.
func arrays(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	mustExec(t, db, `CREATE TYPE mood AS ENUM ('sad', 'so "so"'); CREATE DOMAIN few AS int[];
		CREATE TABLE list (i int[], t text[], j jsonb, js jsonb[], m mood[], f few, plain text)`)
	for range 2 { // on both paths
		vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT 1 FROM account WHERE id = ANY($1)","args":[[3,4,77]],"expect":{"rows":2}}`)), "read_only", "")
		id := newID()
		vote(t, a, prepareCall(id, op(`{"sql":"INSERT INTO list VALUES ($1, $2, $3, $4, $5, $6, $7)","args":`+
			`[[[1,2],[3,null]], ["a,\"b\\", "", "NULL", null, "{ü}"], [1,[2]], [[1],"x",{"a":"b"}], ["sad","so \"so\""], [7], [1, 2]],"expect":{"rows":1}}`)), "yes", "")
		finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
	}
	const want = `{{1,2},{3,NULL}}|{"a,\"b\\","","NULL",NULL,"{ü}"}|[1, [2]]|{[1],"\"x\"","{\"a\": \"b\"}"}|{sad,"so \"so\""}|{7}|[1, 2]`
	if got := queryValue[string](t, db, `SELECT string_agg(DISTINCT concat_ws('|', i, t, j, js, m, f, plain), ' and ') FROM list`); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT 1","args":[[1]]}`)), "no", "operations[0].statements[0]")
	vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT $1::int[]","args":[["x"]]}`)), "no", "22P02")
}

// Text survives any database and client encoding.
func encodings(t *testing.T, b *fixture) {
	for _, encoding := range []string{"LATIN1", "SQL_ASCII"} {
		name := "encoded_" + strings.ToLower(encoding)
		if err := b.SQL(t.Context(), "postgres", "CREATE DATABASE "+name+" ENCODING '"+encoding+"' TEMPLATE template0 LOCALE 'C'"); err != nil {
			t.Fatal(err)
		}
		for _, dsn := range []string{b.DSN(name), b.DSN(name) + "&client_encoding=LATIN1"} {
			a, db := start(t, dsn, nil), open(t, b.DSN(name)+"&client_encoding=UTF8")
			mustExec(t, db, `DROP TABLE IF EXISTS "größe"; CREATE TABLE "größe" (id int, "maß" text CHECK ("maß" <> 'zu groß'))`)
			for i := range 2 { // on both paths
				id := newID()
				vote(t, a, prepareCall(id, op(fmt.Sprintf(`{"sql":"INSERT INTO \"größe\" VALUES (%d, $1)","args":["Müller"],"expect":{"rows":1}}`, i))), "yes", "")
				finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
			}
			if got := queryValue[string](t, db, `SELECT string_agg("maß", ' ') FROM "größe"`); got != "Müller Müller" {
				t.Errorf("%s holds %q", encoding, got)
			}
			v := vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT \"maß\" FROM \"größe\" WHERE id = 0"}`)), "read_only", "")
			if !strings.Contains(string(v.Results[0]), `{"maß":"Müller"}`) {
				t.Errorf("%s: results = %s, want the text unchanged", encoding, v.Results)
			}
			vote(t, a, prepareCall(newID(), op(`{"sql":"UPDATE \"größe\" SET \"maß\" = 'zu groß'"}`)), "no", `"größe_maß_check"`)
			vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT set_config('client_encoding', 'LATIN1', true)"}`)), "no", "client_encoding")
		}
	}
	db := open(t, b.DSN("encoded_sql_ascii"))
	mustExec(t, db, `CREATE TABLE raw AS SELECT convert_from('\xfc', 'SQL_ASCII') AS v`)
	vote(t, start(t, b.DSN("encoded_sql_ascii"), nil), prepareCall(newID(), op(`{"sql":"SELECT v FROM raw"}`)), "no", "22021")
}

// A statement uses the current column types after a table is altered.
func definitionsChange(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, func(s *Settings) { s.MaxConnections = 1 }), open(t, dsn)
	mustExec(t, db, `CREATE TABLE visit (at date, w real); INSERT INTO visit VALUES (now(), 0);
		CREATE FUNCTION day(v date) RETURNS text LANGUAGE sql AS 'SELECT v::text'`)
	run := func(want string) {
		t.Helper()
		for _, returning := range []string{"", " RETURNING 1 AS one"} {
			id := newID()
			vote(t, a, prepareCall(id, op(`{"sql":"UPDATE visit SET at = $1, w = $2`+returning+`","args":["2024-01-02 13:45",0.1],"expect":{"rows":1}}`,
				`{"sql":"UPDATE account SET note = day($1) WHERE id = 1","args":["2024-01-02 13:45"]}`)), "yes", "")
			finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
			if got := queryValue[string](t, db, `SELECT concat_ws(' | ', at, w, note) FROM visit, account WHERE id = 1`); got != want {
				t.Errorf("stored %s, want %s", got, want)
			}
		}
	}
	run("2024-01-02 | 0.1 | 2024-01-02")
	run("2024-01-02 | 0.1 | 2024-01-02")
	mustExec(t, db, `ALTER TABLE visit ALTER at TYPE timestamp, ALTER w TYPE float8;
		DROP FUNCTION day; CREATE FUNCTION day(v timestamp) RETURNS text LANGUAGE sql AS 'SELECT v::text'`)
	run("2024-01-02 13:45:00 | 0.1 | 2024-01-02 13:45:00")
}

//go:build integration

package mysql

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

func parse(sql string, args ...string) (statement, error) {
	source := sqlagent.Statement{SQL: sql}
	for _, arg := range args {
		source.Args = append(source.Args, json.RawMessage(arg))
	}
	return parseStatement(&source)
}

func TestParserRejectsUnsafeStatements(t *testing.T) {
	for want, statements := range map[string][]string{
		"begins and ends the transaction": {"COMMIT", "xa end 'a'", "/* a */ -- b\n# c\n rollback", "(BEGIN)", "SAVEPOINT a", "START TRANSACTION"},
		"cannot be part of a transaction": {"TRUNCATE a", "CREATE TEMPORARY TABLE a (b int)", "LOCK TABLES a WRITE"},
		"must begin with SELECT":          {"SET autocommit = 1", "DO 1", "LOAD DATA INFILE 'a' INTO TABLE b", "USE other", "HGET a b", "SET STATEMENT a=1 FOR SELECT 1", "`SELECT` 1"},
		"put its statements in":           {"CALL p()", "call bank.debit(1)"},
		"contains no statement":           {"-- SELECT 1", "# a\rSELECT 1", ";"},
		"several statements":              {"SELECT 1; COMMIT", "SELECT 1 --x; COMMIT", `SELECT 'a\\'; COMMIT`, "SELECT 1 /* /* */ ; COMMIT /* */", "SELECT `a\\`; COMMIT"},
		"executable comments":             {"/*! XA END 'a' */", "SELECT 1 /*!50000 INTO OUTFILE 'a' */", "SELECT 1 /*M! , 2 */"},
		"depends on sql_mode":             {`SELECT 'it\'s'`, `SELECT "a\"b"`, `SELECT 'a\'`},
		"not closed":                      {"SELECT 'a", "SELECT `", "SELECT 1 /*/", `SELECT 'a\`},
		"outside quotes":                  {"SELECT [a'] FROM b", `SELECT \NINTO OUTFILE 'a'`},
		"INTO is not allowed":             {"SELECT 1 INTO OUTFILE 'a'", "SELECT 1.5INTO DUMPFILE 'a'", "SELECT 1e1into outfile 'a'", "SELECT 1. INTO OUTFILE 'a'", "SELECT .5INTO OUTFILE 'a'", "SELECT 1 AS quick INTO OUTFILE 'a'"},
		"user variables":                  {"SELECT @a", "UPDATE a SET b = (@`c` := 1)", "SELECT @assent_session"},
		"named locks":                     {"SELECT get_lock('a', 0)", "SELECT `GET_LOCK` /* */ ('a', 0)", "SELECT RELEASE_ALL_LOCKS()"},
		"PostgreSQL placeholder":          {"UPDATE a SET b = $1 WHERE c = $2"},
		"PostgreSQL cast":                 {"SELECT 1::text"},
		"1 placeholders (?) and 0 args":   {"SELECT ?", "SELECT 1--?"},
	} {
		for _, sql := range statements {
			if _, err := parse(sql); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, want %q", sql, err, want)
			}
		}
	}
}

func TestParserAcceptsQueriesAndDML(t *testing.T) {
	for sql, want := range map[string]string{
		"SELECT '; @a ? $1', \"/*! a */\", `into`, a.into, @@session.sql_mode, a$1 -- ?\n;;": "query",
		`SELECT 'it''s', '{\"a\":1}', 'a\\', 'a\nb' /*+ NO_ICP(a) */ # ?`:                    "query",
		"(SELECT 1) UNION (SELECT 2)":                                                   "query",
		"WITH a AS (SELECT 1) (SELECT * FROM a)":                                        "query",
		"WITH RECURSIVE a (n) AS (SELECT 1) SELECT REPLACE(n, 1, 2) FROM a":             "query",
		"SELECT a FROM b FOR UPDATE SKIP LOCKED":                                        "query locks",
		"SELECT a FROM b LOCK IN SHARE MODE":                                            "query locks",
		"SELECT a FROM b FOR SHARE":                                                     "query locks",
		"WITH a AS (SELECT 1 AS n) UPDATE b SET c = (SELECT n FROM a)":                  ".b/2",
		"insert low_priority ignore into d.`a``b` values (insert('a', 1, 1, 'b'))":      "d.a`b/1",
		"INSERT a SELECT * FROM b":                                                      ".a/1",
		"INSERT INTO 1a.2e3 VALUES (1) ON DUPLICATE KEY UPDATE b = 1, c = 2":            "1a.2e3/3",
		`REPLACE INTO "a" SET b = 1`:                                                    ".a/5",
		"UPDATE IGNORE a x, (b JOIN d.c USING (id)) JOIN (SELECT 1 FROM e) f SET g = 1": ".a/2 .b/2 d.c/2",
		"UPDATE a USE INDEX (i, j) SET b = (SELECT c FROM d), e = 1":                    ".a/2",
		"DELETE FROM a WHERE b IN (SELECT c FROM d) ORDER BY e, f":                      ".a/4",
		"DELETE x FROM a AS x LEFT JOIN b ON x.id = b.id":                               ".a/4 .b/4",
		"DELETE FROM x USING a AS x":                                                    ".x/4 .a/4",
	} {
		s, err := parse(sql)
		var got []string
		if s.query {
			got = append(got, "query")
		}
		if s.locks {
			got = append(got, "locks")
		}
		for _, target := range s.targets {
			got = append(got, fmt.Sprintf("%s.%s/%d", target.schema, target.table, target.events))
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%q: got %q, %v; want %q", sql, got, err, want)
		}
	}
}

func TestArgumentsAreRenderedAsSQLLiterals(t *testing.T) {
	for arg, want := range map[string]string{
		`null`: `null`, `true`: `true`, `-5`: `-5`, `0.10`: `0.10`, `18446744073709551616`: `18446744073709551616`,
		`1e-7`: `0.0000001`, `-1.25E+21`: `-1250000000000000000000`, `1e300`: `1e300`, `1e-31`: `1e-31`, `1e99999999999999999999`: `1e99999999999999999999`,
		`""`: `''`, `"it's ?"`: `'it''s ?'`, `"\\'"`: `_utf8mb4 X'5c27'`, `"\u0000"`: `_utf8mb4 X'00'`, `{"a":["'"]}`: `'{"a":["''"]}'`,
	} {
		if s, err := parse("SELECT 1-?;", arg); err != nil || s.text != "SELECT 1- "+want+" " {
			t.Errorf("%s: got %q, %v; want %s", arg, s.text, err, want)
		}
	}
}

// An argument adds one literal to a statement, and never changes how the rest is read.
func FuzzBind(f *testing.F) {
	f.Add("SELECT ?, '?' -- ?", `'; COMMIT -- `)
	f.Add("UPDATE a SET b = x? /* c */", `\'`)
	f.Add("INSERT INTO `a` VALUES ('b'?'c');", "")
	f.Fuzz(func(t *testing.T, sql, text string) {
		s, err := parse(sql, string(sqlagent.Quote(text)))
		if err != nil || quotedDecimal.Match(sqlagent.Quote(text)) { // as an operand, its sign is a token
			return
		}
		before, _ := tokenize(sql)
		for before.at(len(before) - 1).is(";") {
			before = before[:len(before)-1]
		}
		want := len(before)
		if strings.ContainsAny(text, "\\\x00") {
			want += 2 // _utf8mb4 and X
		}
		if after, err := tokenize(s.text); err != nil || len(after) != want {
			t.Errorf("%q with %q became %q: %d tokens, want %d; %v", sql, text, s.text, len(after), want, err)
		}
	})
}

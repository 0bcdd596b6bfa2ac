package sqlagent

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// parseFile parses a file with the default settings.
func parseFile(text []byte, dialect Dialect) (operationsFile, []string, error) {
	return parseText(text, dialect, false)
}

// verdict returns the error of a file, or "warning: " and its first warning, or "ok".
func verdict(text string, dialect Dialect) string {
	switch _, warnings, err := parseFile([]byte(text), dialect); {
	case err != nil:
		return strings.TrimPrefix(err.Error(), "invalid YAML: ")
	case len(warnings) > 0:
		return "warning: " + warnings[0]
	}
	return "ok"
}

func TestSuspectedTyposCanBeAllowed(t *testing.T) {
	const file = "operations:\n a:\n  params: {id: integer}\n  locks:\n  - %s\n  statements:\n  - args: [id]\n    sql: %s\n"
	for want, c := range map[string]struct{ lock, sql string }{
		"a key and its mode": {"folder/{id}:shared", "SELECT $1"},
		"from the lock":      {"folders #{id} is too fine", "SELECT $1"},
		"from the statement": {"folder/{id}", "SELECT $1 #> (see above)"},
	} {
		text := fmt.Appendf(nil, file, c.lock, c.sql)
		if _, _, err := parseFile(text, PostgreSQL); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("by default: got %v, want %q", err, want)
		}
		_, warnings, err := parseText(text, PostgreSQL, true)
		if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], want) {
			t.Errorf("if allowed: got %v and %q, want the warning %q", err, warnings, want)
		}
	}
}

func TestMistakesNameLineAndCause(t *testing.T) {
	const id = "params: {id: integer}\n"
	for text, want := range map[string]string{
		"params: {n: {type: integer, min: 2, max: 1}}":             `line 4: parameter "n": min is 2, which is above max`,
		"params: {n: {type: integer, scale: 2}}":                   `line 4: parameter "n": scale does not apply`,
		"params: {n: {type: integer, min: }}":                      `line 4: parameter "n": min must be a decimal number`,
		"params: {n: {type: integer, min:1}}":                      `line 4: "min:1" in parameter "n" needs a space`,
		"params: {n: {type: integer, max: 1,000}}":                 `line 4: the comma before "000"`,
		"params: {n: {type: integer, min: 1, default: 0}}":         `line 4: the default of "n" must be at least 1`,
		"params: {n: {type: json, default: &d [*d]}}":              "line 4: the value is too large",
		"params: {n: {type: integer, default: 1}}\nlocks: ['{n}']": `line 5: .*"n" is optional`,
		"confirm: [{sql: SELECT 1}]":                               "line 4: operation a has statements in line 3",
		"locks: [{key: a, mode: commute}]":                         "line 4: commute needs an operation with reserve",
		"params: {ids: integer[]}":                                 "line 4: a value contains braces or brackets",
		"params:\n  a: integer\n  a: string":                       `line 6: "a" is already declared in line 5`,
		"params:\n  <<: {a: integer}\n  <<: {b: integer}":          `line 6: "<<" is already used in line 5`,
		"params:\n  <<: *missing":                                  `line 5: a value begins with \*`,
		"params:\n  a: integer\n b: integer":                       "line 6: .*check the indentation",
		"params: {id: integer\nlocks: [a]":                         "line 4: a brace, bracket or quote is not closed",
		"locks:\n  - \"a\n  - b\n  - \"c\"":                        "line 7: .*a quote that opens in line 5",
		id + "locks: [account/{id}]":                               "line 5: a value contains braces or brackets",
		id + "locks:\n  - a\n  - {id}/balance":                     "line 7: a value contains braces or brackets",
		id + "locks:\n  - {id}":                                    "line 6: YAML reads a value that begins with {",
		id + "locks:\n  - rates\n    account/{id}":                 "line 6: YAML joins this lock with the next line",
		id + "locks:\n  - order #{id}":                             `line 6: YAML reads "#{id}" as a comment`,
		id + "locks:\n  - a\n  - account/{id} shared":              "line 7: .*a key and its mode",
		id + "locks:\n  - line items/{id}":                         "warning: line 6: .* is a single key",
		id + "locks:\n  - account/{id} # the payer":                "ok",
	} {
		file := "operations:\n  a:\n    statements: [{sql: SELECT 1}]\n    " + strings.ReplaceAll(text, "\n", "\n    ") + "\n  b: {statements: [{sql: SELECT 2}]}\n"
		if got := verdict(file, PostgreSQL); !regexp.MustCompile("^" + want).MatchString(got) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestSQLAlteredByYAMLSyntaxIsReported(t *testing.T) {
	const joins, cuts, replaces = "line 5: YAML joins", "line 4: YAML reads", "line 4: YAML replaces"
	for _, c := range []struct{ sql, postgres, mysql string }{
		{">\nDELETE FROM t -- why\nWHERE a", joins, joins},
		{"&anchor\nDELETE FROM t -- it's why\nWHERE a", joins, joins},
		{">\nSELECT a # b\nFROM t", "ok", joins},
		{">\nSELECT a --1\nFROM t", joins, "ok"},
		{">\nDO $$ BEGIN DELETE FROM t -- why\nWHERE a\n\n; END $$", joins, joins},
		{">\nDELETE FROM t -- why\n  WHERE a", "ok", "ok"},
		{">\nDELETE FROM t -- why\n\nWHERE a -- one\n-- two", "ok", "ok"},
		{">\nSELECT '--', /* -- */ 1\nFROM t", "ok", "ok"},
		{"SELECT 'a\nb'", "warning: " + replaces, "warning: " + replaces},
		{"SELECT 'order #1'", cuts, cuts},
		{"SELECT doc #>> '{a}'", cuts, "ok"},
		{"SELECT doc\n#>> '{a}'", "line 5: YAML reads", "ok"},
		{"UPDATE t SET a = a # 4 WHERE b = 1", cuts, "ok"},
		{"UPDATE t SET a = a # 4\nWHERE b = 1", `line 5: " #" in the line above`, `line 5: " #" in the line above`},
		{"SELECT a # the payer and the fee", "warning: " + cuts, "ok"},
		{"SELECT a # 0 = free", "warning: " + cuts, "ok"},
		{"SELECT a # only where balance > 0", "warning: " + cuts, "ok"},
		{`"SELECT a" # the payer`, "ok", "ok"},
		{`"SELECT a LIKE 'x\_y'"`, replaces, replaces},
		{`"SELECT '\xdeadbeef'"`, replaces, replaces},
		{`"SELECT 'C:\temp'"`, "warning: " + replaces, "warning: " + replaces},
		{`"SELECT \"a\" -- why\n\tFROM t WHERE b \u003c 'x\\_'"`, "ok", "ok"},
		{"\"SELECT a -- one\\\n\\ comment\\nFROM t\"", "ok", "ok"},
	} {
		file := "operations:\n  a:\n    statements:\n      - sql: " + strings.ReplaceAll(c.sql, "\n", "\n          ") + "\n"
		for dialect, want := range map[Dialect]string{PostgreSQL: c.postgres, MySQL: c.mysql} {
			if got := verdict(file, dialect); !strings.HasPrefix(got, want) {
				t.Errorf("%q in dialect %d: got %q, want %q", c.sql, dialect, got, want)
			}
		}
	}
}

func TestReserveAndCancelMustMatch(t *testing.T) {
	const write = "[{sql: /* why */ UPDATE t SET a = 1}]"
	for operation, want := range map[string]string{
		"reserve: " + write:           "warning: line 2: operation a has no cancel",
		"cancel: , reserve: " + write: "warning: line 2: operation a has no cancel",
		"cancel: " + write:            "warning: line 2: operation a has a cancel but no reserve",
		"cancel: [{sql: DELETE FROM t WHERE id = lastval()}], reserve: " + write: "line 2: lastval() would return",
		"confirm: [{sql: INSERT INTO t VALUES (1)}, {sql: SELECT lastval()}]":    "ok",
		"cancel: [], reserve: " + write:                                          "ok",
		"reserve: [{sql: SELECT 1 FROM t FOR UPDATE NOWAIT}], confirm: " + write: "ok",
	} {
		if got := verdict("operations:\n  a: {"+operation+"}", PostgreSQL); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", operation, got, want)
		}
	}
}

var scalarStyles = []string{"", `'`, `"`, "|", "|-", "|+", ">", ">-", ">+"}

// inStyle writes text in a YAML scalar style. Like a typical author, it escapes nothing but the enclosing quote.
func inStyle(style, text string) string {
	switch style {
	case "":
	case `'`:
		text = style + strings.ReplaceAll(text, `'`, `''`) + style
	case `"`:
		text = style + strings.ReplaceAll(text, `"`, `\"`) + style
	default:
		text = style + "\n" + text
	}
	return strings.ReplaceAll(text, "\n", "\n          ")
}

//tiers:slowrace
func TestEveryScalarStyleKeepsItsMeaningOrIsRejected(t *testing.T) {
	clauses := []string{
		"AND a >= 1", `AND "é b" = 'it''s'`, `AND a LIKE 'x\_y'`, `AND a ~ '\d'`, "AND a = 'no #1'", "AND a = '-- x'", "AND a = 'b: c'",
		"/* -- */", "-- the payer's", "-- see #1", "AND a IN (1, 2)", "AND a = '{b}'",
	}
	dialects := []struct {
		clauses []string
		token   *regexp.Regexp // its capture group is empty for a comment
	}{
		PostgreSQL: {[]string{"AND a #>> '{b}' = 'c'", "AND a # 4 = 0", "AND a = $$-- x$$"}, regexp.MustCompile(`--.*|/\*.*?\*/|('[^']*'|"[^"]*"|\$\$.*?\$\$|\w+|\S)`)},
		MySQL:      {[]string{"# the payer's", "AND a = 1 --1"}, regexp.MustCompile(`-- .*|#.*|/\*.*?\*/|('[^']*'|"[^"]*"|\w+|\S)`)},
	}
	lineOf, accepted := regexp.MustCompile(`line (\d+)`), map[string]int{}
	for seed := range uint64(5000) {
		r := rand.New(rand.NewPCG(seed, 0))
		pick := func(from ...string) string { return from[r.IntN(len(from))] }
		dialect := Dialect(r.IntN(len(dialects)))
		tokens := func(sql string) (list []string) {
			for _, match := range dialects[dialect].token.FindAllStringSubmatch(sql, -1) {
				if match[1] != "" {
					list = append(list, match[1])
				}
			}
			return list
		}
		sql, style := "DELETE FROM t WHERE true", pick(scalarStyles...)
		for range r.IntN(5) {
			sql += pick(" ", "\n", " \n", "\n  ", "\n\n") + pick(slices.Concat(clauses, dialects[dialect].clauses)...)
		}
		keys := []string{"account/{a}", pick("account/{b}", "card/{b}/limit")}
		locks, wellFormed := keys[0]+"\n      - "+keys[1], style != "" && style[0] == '|'
		switch r.IntN(4) {
		case 0:
			locks, wellFormed = inStyle(pick(scalarStyles...), strings.Join(keys, pick("\n", "\n- ", ", ", " "))), false
		case 1:
			locks, wellFormed = inStyle(pick(scalarStyles...), keys[0])+"\n      - key: "+inStyle(pick(scalarStyles...), keys[1]), false
		}
		text := fmt.Sprintf("operations:\n  a:\n    params: {a: integer, b: integer}\n    locks:\n      - %s\n    statements:\n      - sql: %s\n        args: a\n", locks, inStyle(style, sql))
		text = strings.ReplaceAll(text, "\n", pick("\n", "\r\n"))

		file, _, err := parseFile([]byte(text), dialect)
		if err != nil {
			line := 0
			if match := lineOf.FindStringSubmatch(err.Error()); match != nil {
				line, _ = strconv.Atoi(match[1])
			}
			inLocks := line >= 5 && line <= 5+strings.Count(locks, "\n")
			inSQL := line >= 7+strings.Count(locks, "\n") && line < strings.Count(text, "\n")
			if wellFormed || !inLocks && !inSQL {
				t.Fatalf("seed %d: unexpected error, or wrong line: %v\n%s", seed, err, text)
			}
			continue
		}
		accepted[style]++
		op := file["a"]
		if len(op.Locks) != 2 || op.Locks[0].Key != keys[0] || op.Locks[1].Key != keys[1] || !slices.Equal(tokens(op.statements[0].SQL), tokens(sql)) {
			t.Fatalf("seed %d: the file runs %q with the locks %v:\n%s", seed, op.statements[0].SQL, op.Locks, text)
		}
	}
	for _, style := range scalarStyles {
		if accepted[style] < 100 {
			t.Errorf("only %d files in the style %q were accepted", accepted[style], style)
		}
	}
}

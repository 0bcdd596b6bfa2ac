//go:build integration

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/porttest"
)

func TestAgentCheckValidatesOperationsWithoutWriting(t *testing.T) {
	for _, kind := range []string{"postgres", "mysql"} {
		t.Run(kind, func(t *testing.T) {
			d, path := startDatabase(t, kind), filepath.Join(t.TempDir(), "bank.yaml")
			const valid = "operations:\n  add:\n    statements:\n      - sql: UPDATE counter SET n = n + 1\n"
			// Each ending finds its row only if the reserve has run exactly once.
			const reserving = "  hold:\n    example: {}\n    reserve: [{sql: UPDATE counter SET n = n + 1}]\n" +
				"    confirm: [{sql: UPDATE counter SET n = 5 WHERE n = %d, expect: {rows: 1}}]\n" +
				"    cancel: [{sql: UPDATE counter SET n = 6 WHERE n = %d, expect: {rows: 1}}]\n"
			unscaled := func(query string) string {
				placeholder := map[string]string{"postgres": "$1", "mysql": "?"}[kind]
				return `  b: {params: {by: number}, statements: [{sql: "` + query + placeholder + `", args: by}]}`
			}
			for _, c := range []struct {
				more string
				want []string
			}{
				{"", []string{"bank.yaml is valid", "settings, such as durability, are checked when the agent starts"}},
				{"    example: {}\n" + fmt.Sprintf(reserving, 1, 1), []string{"bank.yaml is valid"}},
				{fmt.Sprintf(reserving, 0, 1), []string{"line 6: operation hold: the example fails in confirm"}},
				{fmt.Sprintf(reserving, 1, 0), []string{"line 6: operation hold: the example fails in cancel", "cancel[0]"}},
				{"      - sql: DELETE FROM first\n      - sql: DELETE FROM second\n", []string{"line 5: operation add", "line 6: operation add"}},
				{unscaled("SELECT n FROM counter WHERE n < "), []string{"bank.yaml is valid"}},
				{unscaled("UPDATE counter SET n = 1.0 * "), []string{`line 5: parameter "by" of b is a number without a scale`}},
				{"    locks: [a/{b}]\n", []string{"line 5: a value contains braces"}},
			} {
				if err := os.WriteFile(path, []byte(valid+c.more), 0o600); err != nil {
					t.Fatal(err)
				}
				code, out, errText := assent(t, "", "agent", kind, "--check", "--operations", path, "--dsn", d.dsn)
				for _, want := range c.want {
					if (code == 0) != strings.HasSuffix(c.want[0], "is valid") || !strings.Contains(out+errText, want) {
						t.Errorf("with %q: exit code %d, output %q, want %q", c.more, code, out+errText, want)
					}
				}
			}
			if err := os.WriteFile(path, fmt.Appendf(nil, valid+reserving, 1, 1), 0o600); err != nil {
				t.Fatal(err)
			}
			for flag, passes := range map[string]bool{"--strict=false": true, "--strict": false} {
				code, out, _ := assent(t, "", "agent", kind, "--check", flag, "--operations", path, "--dsn", d.dsn)
				if (code == 0) != passes || !strings.Contains(out, "warning: line 6: operation hold: the example's cancel leaves counter.n at 6") {
					t.Errorf("with %s: exit code %d, output %q", flag, code, out)
				}
			}
			if code, _, errText := assent(t, "", "agent", kind, "--check", "--dsn", d.dsn); code == 0 || !strings.Contains(errText, "add --operations") {
				t.Errorf("without a file: exit code %d, output %q", code, errText)
			}
			if changes, err := d.query("SELECT n + (SELECT count(*) FROM information_schema.tables WHERE table_name LIKE 'assent%') FROM counter"); changes != "0" {
				t.Errorf("the checks made %s changes to the database: %v", changes, err)
			}
		})
	}
}

func TestRestrictedRoleLearnsWhatItLacks(t *testing.T) {
	for _, c := range []struct{ kind, create, admin, grantee, cure string }{
		{"postgres", "CREATE ROLE clerk LOGIN", "postgres@", "clerk", "assent schema postgres --role"},
		{"mysql", "CREATE USER clerk@'127.0.0.1'", "root@", "clerk@'127.0.0.1'", "needs CREATE"},
	} {
		t.Run(c.kind, func(t *testing.T) {
			t.Parallel()
			d, path := startDatabase(t, c.kind), filepath.Join(t.TempDir(), "bank.yaml")
			if err := os.WriteFile(path, []byte("operations:\n  add: {give: stock.n, by: id}\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			exec := func(statement string) {
				t.Helper()
				if _, err := d.query(statement); err != nil {
					t.Fatal(err)
				}
			}
			run := func(args string, passes bool, want ...string) {
				t.Helper()
				code, out, errText := assent(t, "", append(strings.Fields(args), "--dsn", strings.Replace(d.dsn, c.admin, "clerk@", 1))...)
				if (code == exitOK) != passes {
					t.Errorf("%s: exit code %d\n%s%s", args, code, out, errText)
				}
				wantTexts(t, out+errText, want...)
			}
			exec(c.create)
			exec("CREATE TABLE stock (id int PRIMARY KEY, n int NOT NULL)")
			exec("GRANT SELECT, UPDATE, TRIGGER ON stock TO " + c.grantee)
			if c.kind == "postgres" {
				exec("REVOKE CREATE ON SCHEMA public FROM PUBLIC")
			}
			check := "agent " + c.kind + " --check --operations " + path
			run(check, true, "warning: the agent's tables are missing", c.cure)
			run(check+" --strict", false, c.cure)
			run("agent finish --coordinator http://"+porttest.Address(t)+" --kind "+c.kind, false, "create tables", c.cure)

			d.prepare(t, strings.Repeat("c", 32), recentID(1)) // creates the tables as the administrator
			if c.kind == "mysql" {
				for _, table := range []string{"assent_outcome", "assent_watermark", "assent_cluster"} {
					exec("GRANT SELECT, INSERT, UPDATE, DELETE ON " + table + " TO " + c.grantee)
				}
			}
			run(check+" --strict", true, "is valid")
			exec("REVOKE UPDATE ON stock FROM " + c.grantee)
			run(check, false, "line 2: operation add", "denied")
		})
	}
}

// Some transactions may need both kinds of operation, but most files that have both are right.
func TestStrictCheckNotesOperationsThatCannotBeCombined(t *testing.T) {
	t.Parallel()
	d, path := startDatabase(t, "postgres"), filepath.Join(t.TempDir(), "bank.yaml")
	if _, err := d.query(`CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL)`); err != nil {
		t.Fatal(err)
	}
	const post = "  post: {locks: [counter], statements: [{sql: UPDATE counter SET n = n + 1}]}\n"
	const fee = "  fee: {give: account.balance, by: id}\n"
	for operations, want := range map[string]bool{post: false, fee: false, post + fee: true} {
		if err := os.WriteFile(path, []byte("operations:\n"+operations), 0o600); err != nil {
			t.Fatal(err)
		}
		code, out, errText := assent(t, "", "agent", "postgres", "--check", "--strict", "--operations", path, "--dsn", d.dsn)
		if code != exitOK || strings.Contains(errText, "second service") != want {
			t.Errorf("with\n%sexit code %d\n%s%s", operations, code, out, errText)
		}
		if want {
			wantTexts(t, errText, "note: ", "reserves, such as fee", "statements, such as post")
		}
	}
}

// A warning that is guessed from the text of a function may be wrong, so it cannot fail a check.
func TestSuspicionPassesStrictCheck(t *testing.T) {
	t.Parallel()
	d, path := startDatabase(t, "postgres"), filepath.Join(t.TempDir(), "bank.yaml")
	if err := os.WriteFile(path, []byte("operations:\n  ring: {locks: [jobs], statements: [{sql: SELECT ring()}]}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const function = `CREATE FUNCTION ring() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM 1; EXCEPTION WHEN OTHERS THEN NULL; END'`
	if _, err := d.query(function); err != nil {
		t.Fatal(err)
	}
	code, out, errText := assent(t, "", "agent", "postgres", "--check", "--strict", "--isolation", "serializable",
		"--operations", path, "--dsn", d.dsn)
	if code != exitOK {
		t.Errorf("exit code %d\n%s%s", code, out, errText)
	}
	wantTexts(t, out, "warning: a function with EXCEPTION WHEN OTHERS", "ring()", "is valid")
}

//go:build integration

package mysql

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const upsert = "INSERT INTO account VALUES (1, 100) ON DUPLICATE KEY UPDATE id = id"

func TestAgentAndCheckWarnOfRowCountAfterAnUpsert(t *testing.T) {
	function := func(name, body string) string {
		return "CREATE FUNCTION " + name + "() RETURNS int DETERMINISTIC BEGIN DECLARE n int; " + body + "; RETURN n; END"
	}
	f := newFixture(t,
		function("credit", upsert+"; SET n = ROW_COUNT()"),
		function("diagnose", upsert+"; GET DIAGNOSTICS n = ROW_COUNT"),
		function("ignores", "INSERT IGNORE INTO account VALUES (1, 100); SET n = ROW_COUNT()"),
		function("earlier", "SET n = ROW_COUNT(); "+upsert),
		function("quotes", upsert+"; SET n = LENGTH('ROW_COUNT()')"),
		"CREATE TRIGGER audit AFTER INSERT ON effect FOR EACH ROW BEGIN "+upsert+"; DO ROW_COUNT(); END")
	f.exec("GRANT SELECT ON *.* TO " + f.name) // reveals the bodies of another account's routines
	options := []option{withDSN(f.dsn + "?useAffectedRows=true"), withOperations(t, `
operations:
  pay:
    locks: [all]
    statements:
      - sql: `+upsert+`
      - sql: UPDATE account SET balance = balance + 30 * ROW_COUNT() WHERE id = 2
  open:
    locks: [all]
    statements:
      - sql: `+upsert)}
	want := []string{"useAffectedRows", "operation pay ", "function credit ", "function diagnose ", "trigger audit "}

	s := validSettings(f.dsn)
	for _, o := range options {
		o(&agent.Settings{}, s)
	}
	report := testkit.Value(s.CheckOperations(t.Context(), slog.New(slog.DiscardHandler)))(t)
	if len(report.Problems) > 0 || strings.Contains(strings.Join(report.Warnings, ""), "ROW_COUNT") {
		t.Errorf("the check fails: %+v", report)
	}
	for source, warnings := range map[string][]string{"check": report.Suspicions, "log": f.open(options...).logs.Lines("ROW_COUNT")} {
		for _, subject := range want {
			if len(warnings) != len(want) || !slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, subject) }) {
				t.Fatalf("the %s has the warnings %q, want one for each of %q", source, warnings, want)
			}
		}
	}
}

func TestAgentWarnsOnceOfAClientsRowCountAfterAnUpsert(t *testing.T) {
	a := newFixture(t).open()
	for i, first := range []string{"INSERT IGNORE INTO account VALUES (1, 100)", upsert, upsert} {
		a.write(stmt(first), stmt("SELECT ROW_COUNT()"), withdraw(2, 1))
		if warnings := a.logs.Lines("ON DUPLICATE KEY"); len(warnings) != min(i, 1) {
			t.Errorf("after %d transactions, the warnings are %q", i+1, warnings)
		}
	}
}

func TestDSNThatAsksForChangedRowsIsNoticed(t *testing.T) {
	for parameter, want := range map[string]bool{
		"useAffectedRows=true": true, "clientFoundRows=false": true, "useAffectedRows=false": false, "clientFoundRows=1": false,
	} {
		if d := testkit.Value(parseDSN("mysql://app@db/bank?" + parameter))(t); (d.changedRows != "") != want {
			t.Errorf("%s: the ignored parameter is %q", parameter, d.changedRows)
		}
	}
}

//go:build integration

package sdks

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// TestCheckAPIScriptReportsBreakingChanges runs sdk/check-api.sh in a repository of its own, with commands that stand in for an SDK's comparison.
func TestCheckAPIScriptReportsBreakingChanges(t *testing.T) {
	repo := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		testkit.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(repo, name)), 0o700))
		testkit.NoError(t, os.WriteFile(filepath.Join(repo, name), []byte(text), 0o600))
	}
	matrix := "whole"
	run := func(name string, args ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = repo, []string{"PATH=" + os.Getenv("PATH"), testkit.MatrixVariable + "=" + matrix}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	release := func(tag string) {
		t.Helper()
		out, err := run("sh", "-c", "git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm release && git tag "+tag)
		if err != nil {
			t.Fatalf("git: %v\n%s", err, out)
		}
	}
	script, err := os.ReadFile("../../../../sdk/check-api.sh")
	testkit.NoError(t, err)
	write("sdk/check-api.sh", string(script))
	write("LICENSE", "")
	write("sdk/sql/postgres.sql", "")
	release("before")
	write("sdk/java/breaks", "Tx.id: removed\n")
	release("first")

	const both, printBreaks = `"before", "first"`, `cat "$0/breaks"`
	for _, c := range []struct {
		name, releases, command, differences string
		passes                               bool
		want                                 string
	}{
		{"compatible", both, "true", "", true, "compatible with first"},
		{"unlisted", both, printBreaks, "", false, "java: Tx.id: removed"},
		{"listed", both, printBreaks, "java: Tx.id: removed # a reason\n", true, "compatible with first"},
		{"no reason", both, printBreaks, "java: Tx.id: removed\n", false, "java: Tx.id: removed"},
		{"other language", both, printBreaks, "python: Tx.id: removed # a reason\n", false, "java: Tx.id: removed"},
		{"stale", both, "true", "java: Tx.id: removed # a reason\n", false, "no longer differs: Tx.id: removed"},
		{"comparison fails", both, "false", "", false, "cannot compare with release first"},
		{"no release", `"before"`, "true", "", false, "found no release"},
		{"missing release", `"first", "other"`, "true", "", false, "release other is missing"},
	} {
		write("internal/test/compat/compat.go", "var Releases = []string{"+c.releases+"}\n")
		write("sdk/api-differences.txt", c.differences)
		out, err := run("sh", "sdk/check-api.sh", "java", "sh", "-c", c.command)
		if (err == nil) != c.passes || !strings.Contains(out, c.want) {
			t.Errorf("%s: error = %v, output = %q; want success = %t and %q", c.name, err, out, c.passes, c.want)
		}
	}

	matrix = ""
	write("internal/test/compat/compat.go", "var Releases = []string{\n\t\"never read\",\n\t\"first\",\n}\n")
	write("sdk/api-differences.txt", "java: Tx.old: removed # before the latest release\n")
	if out, err := run("sh", "sdk/check-api.sh", "java", "true"); err != nil || !strings.Contains(out, "compatible with first") {
		t.Errorf("with only the latest release: error = %v, output = %q", err, out)
	}
	if out, err := run("sh", "sdk/check-api.sh", "java", "sh", "-c", printBreaks); err == nil || !strings.Contains(out, "Tx.id: removed") {
		t.Errorf("with a break of the latest release: error = %v, output = %q", err, out)
	}
}

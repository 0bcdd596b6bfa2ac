//go:build integration

package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/porttest"
)

// TestPostgreSQLGuide runs the first section of the guide, changing only the ports.
func TestPostgreSQLGuide(t *testing.T) {
	t.Parallel()
	const page = "docs/guides/postgresql.md"
	var script string
	for _, holds := range []string{"initdb", "cat > pg/bank.yaml", "assent serve --data pg", `"op": "debit"`, "kill $SERVE"} {
		script += blocks(t, page, "", holds)[0]
	}
	out := runPostgreSQLExample(t, script, shownLines(t, page))
	expectTransaction(t, out, `{"state": "committed"}`)
}

// TestReservationsWalkthrough saves the files of the guide's first example, and runs its commands.
func TestReservationsWalkthrough(t *testing.T) {
	t.Parallel()
	save := func(name, language string) string {
		return "cat > " + name + " <<'EOF'\n" + blocks(t, reservationsGuide, language, "account")[0] + "EOF\n"
	}
	files := save("account.sql", "sql") + save("account.yaml", "yaml") + save("payment.json", "json")
	runPostgreSQLExample(t, files+strings.Join(blocks(t, reservationsGuide, "", ""), ""), shownLines(t, reservationsGuide))
}

// runPostgreSQLExample runs a script that starts servers in pg/, on free ports. It returns the output, which
// must contain the wanted lines.
func runPostgreSQLExample(t *testing.T, script string, wanted []string) string {
	t.Helper()
	api, grpc := porttest.Address(t), porttest.Address(t)
	port := func() string { return strings.TrimPrefix(porttest.Address(t), "127.0.0.1:") }
	script = "set -euo pipefail\nports=(0 " + port() + " " + port() + ")\n" +
		"trap 'for d in pg/*/; do pg_ctl -D $d -m immediate stop 2>/dev/null || true; done' EXIT\n" +
		strings.NewReplacer(
			"go build -o bin/assent ./cmd/assent\n", "", // replaced by a copy
			"assent serve", "assent serve --http "+api+" --grpc "+grpc,
			"127.0.0.1:7070", api,
			"654$n", "${ports[n]}", "6541", "${ports[1]}", "6542", "${ports[2]}",
		).Replace(script) + "wait"

	// PostgreSQL does not run as root, so the directory and the binary must be usable by another user.
	dir := must(t, func() (string, error) { return os.MkdirTemp("", "assent-guide-") }) //nolint:usetesting // only its owner can enter t.TempDir
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := errors.Join(os.Chmod(dir, 0o777), os.Mkdir(filepath.Join(dir, "bin"), 0o755)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "install", must(t, released), filepath.Join(dir, "bin", "assent")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", script)
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL=http://"+api, "HOME="+dir)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children can be stopped with it
	if os.Geteuid() == 0 {
		const nobody = 65534
		shell.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGTERM) }
	shell.WaitDelay = 10 * time.Second
	out, err := shell.CombinedOutput()
	if shell.Process != nil {
		_ = shell.Cancel() // nothing is left unless the script failed
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, line := range wanted {
		if !strings.Contains(string(out), "\n"+line) {
			t.Errorf("%q is missing from the output:\n%s", line, out)
		}
	}
	return string(out)
}

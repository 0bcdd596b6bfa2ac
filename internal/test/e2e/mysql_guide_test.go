//go:build integration

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/porttest"
)

// TestMySQLGuide runs the commands of the MySQL guide in one shell, changing only the ports. Before the
// last command it changes the locks and statements in the operations file, and repeats the transfers.
func TestMySQLGuide(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(must(t, released), filepath.Join(dir, "bin", "assent")); err != nil {
		t.Fatal(err)
	}
	var addresses [3]string
	for i := range addresses {
		addresses[i] = porttest.Address(t)
	}
	const page, lastCommand = "docs/guides/mysql.md", "kill $SERVE"
	transfers, _, _ := strings.Cut(blocks(t, page, "", "for amount in")[0], lastCommand)
	reload := `sed -i.old 's|account/|wallet/|; s|\([-+]\) ?|\1 2 * ?|' my/bank.yaml
for service in east west; do
  until curl -sf 127.0.0.1:7070/v1/services/$service | grep wallet/ | grep -v '"operations_pending":true' >/dev/null; do sleep 0.2; done
done
`
	script := strings.Replace(strings.Join(blocks(t, page, "", ""), "\n"), lastCommand, reload+transfers+lastCommand, 1)
	script = strings.NewReplacer(
		"go build -o bin/assent ./cmd/assent\n", "", // replaced by the symbolic link
		"assent serve", "assent serve --http "+addresses[0]+" --grpc "+addresses[1],
		"127.0.0.1:7070", addresses[0],
		"3316", strings.TrimPrefix(addresses[2], "127.0.0.1:"),
	).Replace(script)

	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", "set -euo pipefail\n"+script+"wait")
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL=http://"+addresses[0])
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children can be killed with it
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	shell.WaitDelay = time.Second
	defer func() { _ = shell.Cancel() }()
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, want := range []string{`"state":"committed"`, `"reason":"VOTED_NO"`, "70\t130\n", "10\t190\n"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("%q is missing from the output:\n%s", want, out)
		}
	}
}

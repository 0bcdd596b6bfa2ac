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

	"github.com/assent-tx/assent/internal/test/support/porttest"
)

// TestRedisGuide runs the commands of the Redis guide in one shell, changing only the ports.
func TestRedisGuide(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(must(t, released), filepath.Join(dir, "bin", "assent")); err != nil {
		t.Fatal(err)
	}
	api, grpc, server := porttest.Address(t), porttest.Address(t), porttest.Address(t)
	script := strings.NewReplacer(
		"make build\n", "", // replaced by the symbolic link
		"assent serve", "assent serve --http "+api+" --grpc "+grpc,
		"127.0.0.1:7070", api,
		"6390", strings.TrimPrefix(server, "127.0.0.1:"),
	).Replace(strings.Join(blocks(t, "docs/guides/redis.md", "", ""), "\n"))

	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", "set -euo pipefail\n"+script+"wait")
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL=http://"+api)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children can be killed with it
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	shell.WaitDelay = time.Second
	defer func() { _ = shell.Cancel() }()
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, want := range []string{
		`"state":"committed"`, `{"commands":[{"value":"7"},{"value":null}]}`,
		`"reason":"VOTED_NO"`, "commands[1]: expected a value, but there is none", "stock: 7\n",
	} {
		if !strings.Contains(string(out), want) {
			t.Errorf("%q is missing from the output:\n%s", want, out)
		}
	}
}

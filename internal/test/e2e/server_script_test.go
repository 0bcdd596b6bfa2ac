//go:build integration

package e2e

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/porttest"
)

func TestGuidesServerEndsWithItsShell(t *testing.T) {
	t.Parallel()
	// The shell is an inner one, because runWithServer ends its own process group.
	runWithServer(t, `bash -ec '
  examples/server.sh postgres 6541
  examples/server.sh postgres 6541 || echo second: $?
  (mkdir other; cd other; ../examples/server.sh mariadb 6541 || echo elsewhere: $?)
  readlink sandbox > directory
  echo alive: $(psql postgres://postgres@127.0.0.1:6541 -Atc "SELECT 1")'
while [ -e "$(cat directory)" ]; do sleep 0.1; done
`, []string{"second: 1\n", "server.sh: port ", "elsewhere: 1\n", "alive: 1\n"})
}

// runWithServer runs a guide's commands, which use examples/server.sh, on free ports. It returns their output, which must
// contain the wanted lines. The commands must leave neither the server nor its data behind.
func runWithServer(t *testing.T, script string, wanted []string) string {
	t.Helper()
	api, grpc, server := porttest.Address(t), porttest.Address(t), porttest.Address(t)
	port := strings.TrimPrefix(server, "127.0.0.1:")
	script = strings.NewReplacer(
		"make build\n", "", // replaced by a link
		"assent serve", "assent serve --http "+api+" --grpc "+grpc,
		"127.0.0.1:7070", api,
		"6541", port, "3316", port,
		"examples/server.sh stop\n", "echo directory: $(readlink sandbox)\nexamples/server.sh stop\n",
	).Replace(script)

	dir := t.TempDir()
	examples := must(t, func() (string, error) { return filepath.Abs("../../../examples") })
	if err := errors.Join(
		os.Symlink(examples, filepath.Join(dir, "examples")),
		os.Mkdir(filepath.Join(dir, "bin"), 0o700),
		os.Symlink(must(t, released), filepath.Join(dir, "bin", "assent")),
	); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", "set -euo pipefail\n"+script+"wait")
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL=http://"+api)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children can be stopped with it
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGTERM) }
	shell.WaitDelay = 10 * time.Second
	output, err := shell.CombinedOutput()
	if shell.Process != nil {
		defer func() { _ = shell.Cancel() }() // nothing is left unless the script failed
	}
	out := string(output)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, line := range wanted {
		if !strings.Contains(out, "\n"+line) {
			t.Errorf("%q is missing from the output:\n%s", line, out)
		}
	}

	for _, left := range append(sandboxDirectory.FindAllString(out, -1), filepath.Join(dir, "sandbox")) {
		if _, err := os.Lstat(left); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is left behind: %v", left, err)
		}
	}
	if conn, err := net.Dial("tcp", server); err == nil {
		conn.Close()
		t.Error("the server is still running")
	}
	return out
}

var sandboxDirectory = regexp.MustCompile(`/tmp/assent-shop\.\w+`)

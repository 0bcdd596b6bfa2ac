//go:build integration

package sdks

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// languages are the directories of sdk/ that contain an SDK.
var languages = []string{"typescript", "python", "java"}

func TestMain(m *testing.M) {
	if os.Getenv(relayVariable) != "" {
		fmt.Fprintln(os.Stderr, serveRelay(context.Background()))
		os.Exit(1)
	}
	_ = os.Unsetenv("GOGC") // make sets it for tests, but nodes must manage their heap as they do for users
	goleak.VerifyTestMain(withBuildDir{m})
}

// withBuildDir provides buildDir while the tests run.
type withBuildDir struct{ *testing.M }

var buildDir string

func (m withBuildDir) Run() int {
	var err error
	if buildDir, err = os.MkdirTemp("", "assent-sdks-"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(buildDir)
	return m.M.Run()
}

var build = sync.OnceValues(func() (string, error) {
	if given := os.Getenv("ASSENT_BIN"); given != "" {
		if !filepath.IsAbs(given) {
			return "", fmt.Errorf("ASSENT_BIN must be an absolute path, not %q", given)
		}
		return given, nil
	}
	file := filepath.Join(buildDir, "assent")
	out, err := exec.Command("go", "build", "-ldflags=-s", "-o", file, "github.com/assent-tx/assent/cmd/assent").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return file, nil
})

// binary returns the path of the assent binary under test.
func binary(t testing.TB) string {
	t.Helper()
	file, err := build()
	testkit.NoError(t, err)
	return file
}

func scriptPath(t testing.TB, language, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../../../../sdk", language, name))
	testkit.NoError(t, err)
	return path
}

// scriptTimeout allows for downloads and for a heavily loaded machine.
const scriptTimeout = 45 * time.Minute

// runScript runs a script of an SDK in its directory, and logs its output. The test fails if the script does,
// or if it leaves a process behind that holds its output open.
func runScript(t testing.TB, language, name string, env []string, args ...string) {
	t.Helper()
	runScriptAt(t, scriptPath(t, language, name), env, args...)
}

// runScriptAt is runScript for a script in any checkout.
func runScriptAt(t testing.TB, path string, env []string, args ...string) {
	t.Helper()
	ctx := t.Context()
	if _, isBenchmark := t.(*testing.B); !isBenchmark { // a benchmark takes as long as its count requires
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, scriptTimeout)
		defer cancel()
	}
	p := localserver.Process{Dir: filepath.Dir(path), Env: env}
	cmd := p.Cmd(ctx, append([]string{path}, args...)...)
	out := t.Output()
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, out, 30*time.Second
	if err := cmd.Run(); err != nil {
		if cmd.Process != nil {
			_ = cmd.Cancel() // kills what is left of its process group, if anything
		}
		t.Fatalf("%s: %v", path, err)
	}
}

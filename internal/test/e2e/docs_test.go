package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

var codeBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```")

// blocks returns a page's code blocks in the given language that contain a text.
func blocks(t *testing.T, page, language, holds string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", page))
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, b := range codeBlock.FindAllStringSubmatch(string(text), -1) {
		if b[1] == language && strings.Contains(b[2], holds) {
			found = append(found, b[2])
		}
	}
	if len(found) == 0 {
		t.Fatalf("%s has no example with %q", page, holds)
	}
	return found
}

// abridges reports whether the decoded JSON value short equals full, except for omitted object fields.
func abridges(short, full any) bool {
	switch short := short.(type) {
	case map[string]any:
		fields, ok := full.(map[string]any)
		for name, value := range short {
			ok = ok && abridges(value, fields[name])
		}
		return ok
	case []any:
		items, ok := full.([]any)
		return ok && slices.EqualFunc(short, items, abridges)
	default:
		return short == full
	}
}

// quickstart returns the commands of the quickstart between its build and its cleanup, and the cleanup.
func quickstart(t *testing.T) (steps, cleanup string) {
	t.Helper()
	all := blocks(t, "docs/start/quickstart.md", "", "")
	if all[0] != "make build\n" { // runExamples replaces this step
		t.Fatalf("the quickstart begins with %q instead of the build", all[0])
	}
	return strings.Join(all[1:len(all)-1], "\n"), all[len(all)-1]
}

// TestQuickstartRunsAsWritten runs the quickstart in a POSIX shell, changing only the ports. This binary takes the place
// of curl, which TestManualExamplesRunAsWritten uses.
func TestQuickstartRunsAsWritten(t *testing.T) {
	t.Parallel()
	steps, cleanup := quickstart(t)
	const page = "docs/start/quickstart.md"
	out := runExamples(t, "sh", []string{"set -eu", curlFunction(t), steps, cleanup}, shownLines(t, page)...)
	for _, shown := range blocks(t, page, "json", "") {
		expectTransaction(t, out, shown)
	}
}

// TestServicesAreAddedReplacedAndRemovedUnderLoad runs the guide to services, changing only the addresses. The guide's
// load stops at the first transfer that fails, which must be the one that meets the removal.
func TestServicesAreAddedReplacedAndRemovedUnderLoad(t *testing.T) {
	t.Parallel()
	const page = "docs/guides/services.md"
	steps := blocks(t, page, "", "")
	// The registrations by hand run once the node is up. Their services get no calls, and a loopback address.
	byHand := strings.NewReplacer("assent service", "bin/assent service", "stock.internal:8080", "127.0.0.1:7081",
		"hotel.internal", "127.0.0.1:7081").Replace(blocks(t, page, "sh", "service put")[0])
	script := slices.Concat([]string{"set -eu", curlFunction(t), steps[0], byHand}, steps[1:])
	out := runExamples(t, "sh", script, "service=stock", "service=hotel", "bank-b is removed")
	if !regexp.MustCompile(`assent: (SERVICE_DRAINING|UNKNOWN_SERVICE): .*bank-b`).MatchString(out) {
		t.Errorf("the load did not run until the removal:\n%s", out)
	}
	const opening = 100_000
	gained := map[string]int{}
	for _, m := range regexp.MustCompile(`"ledger":"([\w-]+)","account":1,"balance":(\d+)`).FindAllStringSubmatch(out, -1) {
		balance, err := strconv.Atoi(m[2])
		if err != nil {
			t.Fatal(err)
		}
		gained[m[1]] = balance - opening
	}
	if load := gained["bank-b"]; load < 1 || gained["bank-c"] != 1 || gained["bank-a"] != -load-1 {
		t.Errorf("the balances changed by %v; want the load at bank-b, 1 at bank-c, and both taken from bank-a", gained)
	}
}

// curlFunction returns a shell function that runs this binary in place of curl.
func curlFunction(t *testing.T) string {
	t.Helper()
	return fmt.Sprintf(`curl() { '%s' %s "$@"; }`, must(t, os.Executable), curlArg)
}

// shownLines returns the lines of a page's first output block. They are compared singly, because the logs
// of background processes may come between them.
func shownLines(t *testing.T, page string) []string {
	t.Helper()
	return slices.Collect(strings.Lines(blocks(t, page, "text", "")[0]))
}

// expectTransaction checks that shown abridges one of the transactions in a script's output.
func expectTransaction(t *testing.T, out, shown string) {
	t.Helper()
	var want any
	if err := json.Unmarshal([]byte(shown), &want); err != nil {
		t.Fatal(err)
	}
	for _, at := range regexp.MustCompile(`\{"id":`).FindAllStringIndex(out, -1) {
		var got any
		if json.NewDecoder(strings.NewReader(out[at[0]:])).Decode(&got) == nil && abridges(want, got) {
			return
		}
	}
	t.Errorf("no response matches %s in:\n%s", shown, out)
}

// runExamples runs commands that use the quickstart's ports in a directory with bin/assent. It returns their
// output, which must contain each of the wanted texts.
func runExamples(t *testing.T, interpreter string, commands []string, wanted ...string) string {
	t.Helper()
	binary, dir := must(t, released), t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	script := strings.Join(append(commands, "echo; echo all ended"), "\n")
	if id := regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-7`).FindString(script); id != "" {
		t.Errorf("an example names an id, %s…, which is too old once the coordinator has forgotten its first transaction", id)
	}
	var ports []string
	for _, port := range []string{"7070", "7071", "7081", "7082", "7083", "7084"} {
		address, err := freeport.Address()
		if err != nil {
			t.Fatal(err)
		}
		ports = append(ports, "127.0.0.1:"+port, address)
	}
	if err := os.Mkdir(filepath.Join(dir, "bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(binary, filepath.Join(dir, "bin", "assent")); err != nil {
		t.Fatal(err)
	}
	shell := exec.CommandContext(ctx, interpreter, "-c", strings.NewReplacer(ports...).Replace(script))
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL=http://"+ports[1])
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children can be killed with it
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	shell.WaitDelay = time.Second
	defer func() { _ = shell.Cancel() }()
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, want := range append(wanted, "all ended") {
		if !strings.Contains(string(out), want) {
			t.Errorf("%s is missing", want)
		}
	}
	if strings.Contains(string(out), "google.rpc.ErrorInfo") {
		t.Error("an example was rejected")
	}
	if t.Failed() {
		t.Logf("%s", out)
	}
	return string(out)
}

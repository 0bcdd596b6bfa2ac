//go:build deep

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The script runs a subtest once to see whether it exists. That run counts too.
func TestStressReportsAFailedFirstRunOfASubtest(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "../stress.sh", "./scripts/tiers/testdata/failsonce", "TestParent/child")
	cmd.Env = append(os.Environ(), "GO=go", "COUNT=1", "JOBS=1", "STRESS_SECONDS=1", "TAGS=", "MARKER="+filepath.Join(t.TempDir(), "marker"))
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "the first run fails") || !strings.Contains(string(out), "FAIL    1 runs") {
		t.Fatalf("the failure was not reported: %v\n%s", err, out)
	}
	if err := os.Remove(fmt.Sprint("../../bin/stress/failsonce-first-", cmd.Process.Pid)); err != nil {
		t.Error("the failed run's output was not kept:", err)
	}
}

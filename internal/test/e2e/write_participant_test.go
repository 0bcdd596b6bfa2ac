//go:build integration

package e2e

import (
	"regexp"
	"strings"
	"testing"
)

// TestParticipantTutorialRunsAsWritten changes only the ports. Each line of output that the page shows must come from the
// commands just before it.
func TestParticipantTutorialRunsAsWritten(t *testing.T) {
	t.Parallel()
	const page, separator = "docs/start/write-a-participant.md", "end of a step"
	const stepsWithoutOutput = 2 // the start and the registration
	script := []string{"set -eu", "PATH=$PWD/bin:$PATH", "cat > bank.py <<'EOF'\n" + blocks(t, page, "python", "")[0] + "EOF"}
	for _, step := range blocks(t, page, "", "") {
		script = append(script, step, "echo "+separator)
	}
	outputs := strings.Split(runExamples(t, "sh", append(script, "wait"), `"require_outcome":true`), separator)[stepsWithoutOutput:]
	for i, shown := range blocks(t, page, "console", "") {
		for line := range strings.Lines(shown) {
			pattern := strings.ReplaceAll(regexp.QuoteMeta(strings.TrimSpace(line)), "…", ".*")
			if !regexp.MustCompile(pattern).MatchString(outputs[i]) {
				t.Errorf("the page shows %sbut the output is:\n%s", line, outputs[i])
			}
		}
	}
}

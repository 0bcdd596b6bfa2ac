//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestManualExamplesRunAsWritten runs the quickstart and the examples of the API reference and of the guides to the Go client,
// the history and idempotency keys in one shell, changing only the ports.
func TestManualExamplesRunAsWritten(t *testing.T) {
	t.Parallel()
	repo, err := filepath.Abs(filepath.Join("..", "..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(program, []byte(blocks(t, "docs/guides/go-client.md", "go", "package main")[0]), 0o600); err != nil {
		t.Fatal(err)
	}
	steps, cleanup := quickstart(t)
	keyed := strings.TrimSpace(blocks(t, "docs/guides/idempotency.md", "sh", "--idempotency-key")[0])
	runExamples(t, "bash", []string{
		"set -euo pipefail",
		steps,
		fmt.Sprintf("(cd '%s' && go run '%s')", repo, program),
		strings.Join(blocks(t, "docs/reference/api.md", "", "curl "), "\n"),
		`assent() { bin/assent "$@"; }`,
		strings.Join(blocks(t, "docs/guides/history.md", "sh", "assent "), "\n"),
		keyed + " | grep -E 'STATE +commit'",
		keyed + " | grep REPLAYED",
		cleanup,
	}, append(shownLines(t, "docs/guides/go-client.md"), `"reason":"VOTED_NO"`, `{"line":2,"status":200,`, "order=4711", "history is complete")...)
}

//go:build integration

package main

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/assenttest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Each pattern prints the output that the README shows, even on a second run against the same coordinator,
// and the README quotes its code verbatim.
func TestPatternsMatchTheManualsCodeAndOutput(t *testing.T) {
	t.Setenv("ASSENT_URL", assenttest.Start(t).URL)
	page := read(t, "README.md")
	for _, name := range append(slices.Sorted(maps.Keys(patterns)), "saga") {
		t.Run(name, func(t *testing.T) {
			before, after, found := strings.Cut(page, "$ scripts/go.sh run ./examples/patterns "+name+"\n")
			if !found {
				t.Fatal("the README does not run it")
			}
			want, _, _ := strings.Cut(after, "```")
			var out strings.Builder
			if err := run(t.Context(), []string{name}, &out); err != nil || out.String() != want {
				t.Errorf("%v after\n%swant\n%s", err, &out, want)
			}
			quoted, _, _ := strings.Cut(before[strings.LastIndex(before, "```go\n")+len("```go\n"):], "```")
			if !strings.Contains(read(t, name+".go"), quoted) {
				t.Errorf("%s.go does not contain\n%s", name, quoted)
			}
		})
	}
}

// read returns a file without its indentation.
func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "\t", "")
}

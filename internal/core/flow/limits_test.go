package flow

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the table in docs/reference/limits.md")

const (
	root       = "../../../"
	tableBegin = "<!-- This table is generated from internal/core/flow/limits.go. -->\n\n"
)

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func limitsTable() string {
	var b strings.Builder
	b.WriteString("| Limit | Flag | Default | Reason, `cause` | Retry after |\n|---|---|---|---|--:|\n")
	for _, l := range Limits {
		flags := "-"
		if l.Flag != "" {
			flags = "`" + strings.ReplaceAll(l.Flag, " ", "`, `") + "`"
		}
		fmt.Fprintf(&b, "| %s | %s | %s | `%s`, `%s` | %g s |\n", l.What, flags, l.Default, l.Code, l.Cause, float64(l.RetryAfterMs)/1000)
	}
	return b.String()
}

func TestLimitsPageHasTheTable(t *testing.T) {
	const page = root + "docs/reference/limits.md"
	before, rest, found := strings.Cut(read(t, page), tableBegin)
	table, after, _ := strings.Cut(rest, "\n\n")
	switch {
	case !found:
		t.Fatalf("%s lacks the line %q", page, tableBegin)
	case *update:
		if err := os.WriteFile(page, []byte(before+tableBegin+limitsTable()+"\n"+after), 0o600); err != nil {
			t.Fatal(err)
		}
	case table+"\n" != limitsTable():
		t.Errorf("%s is out of date: run scripts/go.sh test ./internal/core/flow -update", page)
	}
}

func TestEveryLimitHasAKnownFlagAndADocumentedCause(t *testing.T) {
	commands, guide := read(t, root+"docs/reference/commands.md"), read(t, root+"docs/guides/overload.md")
	for _, l := range Limits {
		if l.Hint == "" || l.RetryAfterMs == 0 || !strings.Contains(guide, "| `"+string(l.Cause)+"` |") {
			t.Errorf("%s: needs a hint, a retry delay, and a row for its cause in the overload guide", l.What)
		}
		for name := range strings.FieldsSeq(l.Flag) {
			if !strings.Contains(commands, name) {
				t.Errorf("%s: there is no flag %s", l.What, name)
			}
		}
	}
}

func TestOnlyTheTableBuildsRejectionsForLimits(t *testing.T) {
	builds := regexp.MustCompile(`(reason\.New\(|Code: +)reason\.(Overloaded|OutboxFull|TooManyWaiters)\b`)
	err := filepath.WalkDir(root+"internal", func(name string, _ fs.DirEntry, err error) error {
		source := strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") && !strings.HasSuffix(name, "flow/limits.go")
		if err == nil && source && builds.MatchString(read(t, name)) {
			t.Errorf("%s builds a rejection: add a row to limits.go instead", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

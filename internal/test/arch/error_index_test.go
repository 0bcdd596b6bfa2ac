package arch

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the manual's index of errors")

const (
	errorIndexPage = "docs/reference/error-index.md"
	reasonsPage    = "docs/reference/errors.md"

	// errorIndexStart precedes the generated part of the index. What comes before it is written manually.
	errorIndexStart = "<!-- The rest of this page is generated: scripts/go.sh test ./internal/test/arch -run ErrorIndex -update -->\n"
)

var (
	firstCell     = regexp.MustCompile(`^\| ((?:[^|\\]|\\.)+?) \|`)
	inlineLink    = regexp.MustCompile(`\[([^\]]+)\]\([^)]*\)`)
	listOfLiteral = regexp.MustCompile("^`[^`]+`(?:(?:, |,? or )`[^`]+`)+$")
)

// errorRow is one error text or symptom, and the section that explains it.
type errorRow struct{ text, section string }

// errorRows returns the first column of the tables below the named second-level headings of a page.
// A cell that only lists literal texts gives one row for each, so that each is sorted into its own place.
func errorRows(page string, headings ...string) (rows []errorRow) {
	var inside, inBody bool
	var section string
	for _, line := range proseLines(page) {
		if m := heading.FindStringSubmatch(line); m != nil {
			section = pageAnchors(line)[0]
			if strings.HasPrefix(line, "## ") {
				inside = slices.Contains(headings, m[1])
			}
		}
		cell := firstCell.FindStringSubmatch(line)
		if cell == nil {
			inBody = strings.HasPrefix(line, "|-")
			continue
		}
		if !inside || !inBody {
			continue
		}
		texts := []string{inlineLink.ReplaceAllString(cell[1], "$1")}
		if listOfLiteral.MatchString(texts[0]) {
			texts = codeSpan.FindAllString(texts[0], -1)
		}
		for _, text := range texts {
			rows = append(rows, errorRow{text, section})
		}
	}
	return rows
}

// errorIndex returns the generated part of the index. It also returns the pages whose "Common errors" contribute nothing to it.
func errorIndex(texts map[string]string) (index string, withoutTable []string) {
	links := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		page := texts[name]
		headings := []string{"Common errors"}
		if name == reasonsPage {
			headings = []string{"Reasons", "Abort reasons"}
		}
		if path.Ext(name) != ".md" || !slices.Contains(proseLines(page), "## "+headings[0]) {
			continue
		}
		rows := errorRows(page, headings...)
		if len(rows) == 0 {
			withoutTable = append(withoutTable, name)
		}
		title, _, _ := strings.Cut(strings.TrimPrefix(page, "# "), "\n")
		target := "../../" + name
		if inManual, ok := strings.CutPrefix(name, "docs/"); ok {
			target = "../" + inManual
		}
		for _, row := range rows {
			if link := fmt.Sprintf("[%s](%s#%s)", title, target, row.section); !slices.Contains(links[row.text], link) {
				links[row.text] = append(links[row.text], link)
			}
		}
	}

	sortKey := func(text string) string { return strings.ToLower(strings.TrimLeft(text, "`*…- ")) }
	var literals, symptoms strings.Builder
	for _, text := range slices.SortedFunc(maps.Keys(links), func(a, b string) int {
		return cmp.Or(cmp.Compare(sortKey(a), sortKey(b)), cmp.Compare(a, b))
	}) {
		table := &symptoms
		if strings.HasPrefix(text, "`") || strings.HasPrefix(text, "SQLSTATE") {
			table = &literals
		}
		fmt.Fprintf(table, "| %s | %s |\n", text, strings.Join(links[text], ", "))
	}
	return "\n## Error texts\n\n| error | explained in |\n|---|---|\n" + literals.String() +
		"\n## Symptoms\n\n| symptom | explained in |\n|---|---|\n" + symptoms.String(), withoutTable
}

// TestErrorIndexIsUpToDate fails if the index differs from the pages' tables of errors. With -update it rewrites the index.
func TestErrorIndexIsUpToDate(t *testing.T) {
	texts := readRepository(t, os.DirFS(*root)).texts
	intro, old, found := strings.Cut(texts[errorIndexPage], errorIndexStart)
	if !found {
		t.Fatalf("%s lacks the line %s", errorIndexPage, errorIndexStart)
	}
	index, withoutTable := errorIndex(texts)
	for _, name := range withoutTable {
		t.Errorf(`%s needs a table under "Common errors", with the error in its first column`, name)
	}
	switch {
	case index == old:
	case !*update:
		t.Errorf("%s is out of date: run scripts/go.sh test ./internal/test/arch -run ErrorIndex -update", errorIndexPage)
	default:
		if err := os.WriteFile(filepath.Join(*root, errorIndexPage), []byte(intro+errorIndexStart+index), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestErrorIndexGathersTablesOfErrors(t *testing.T) {
	page := func(lines ...string) string { return strings.Join(lines, "\n") + "\n" }
	index, withoutTable := errorIndex(map[string]string{
		"docs/guides/a.md": page("# A",
			"## Settings", "| flag | meaning |", "|---|---|", "| `--other` | not an error |",
			"## Common errors", "| error | remedy |", "|---|---|",
			"| `ZERO`, `a \\| b` or `BUSY` | split |",
			"| `BUSY` after [a restore](b.md) | kept whole |",
			"| Keys stay locked. | a symptom |",
			"## Next", "| page | why |", "|---|---|", "| `later` | not an error |"),
		"docs/guides/prose.md": page("# Prose", "## Common errors", "There is no table."),
		"examples/README.md":   page("# Example", "## Common errors", "| error | remedy |", "|---|---|", "| `ZERO` | merged |"),
		reasonsPage:            page("# Errors", "## Reasons", "### Load", "| reason | status |", "|---|---|", "| `BUSY` | 429 |"),
	})
	const a = "[A](../guides/a.md#common-errors)"
	want := page("", "## Error texts", "", "| error | explained in |", "|---|---|",
		"| `a \\| b` | "+a+" |",
		"| `BUSY` | "+a+", [Errors](../reference/errors.md#load) |",
		"| `BUSY` after a restore | "+a+" |",
		"| `ZERO` | "+a+", [Example](../../examples/README.md#common-errors) |",
		"", "## Symptoms", "", "| symptom | explained in |", "|---|---|",
		"| Keys stay locked. | "+a+" |")
	if index != want {
		t.Errorf("the index is\n%s\nwant\n%s", index, want)
	}
	if !slices.Equal(withoutTable, []string{"docs/guides/prose.md"}) {
		t.Errorf("the pages without a table are %q, want only prose.md", withoutTable)
	}
}

package arch

import (
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sqlAgent matches the settings of a SQL agent: a command with its continuation lines, or an entry of a node's file in
// either YAML style.
var sqlAgent = regexp.MustCompile(`assent agent (?:postgres|mysql) (?:\\\n|[^\n` + "`" + `])*` +
	`|\b(?:postgres|mysql): \{[^}]*\}` +
	`|- (?:postgres|mysql):.*(?:\n +[a-z-]+: .*)+`)

// unrestrictedAgents returns the SQL agents that a text starts without an operations file.
func unrestrictedAgents(text string) []string {
	return slices.DeleteFunc(sqlAgent.FindAllString(text, -1), func(agent string) bool {
		return !strings.Contains(agent, "service") || strings.Contains(agent, "operations")
	})
}

// Readers copy these setups, and an agent without an operations file runs any SQL that a client sends.
func TestGuidesGiveEverySQLAgentAnOperationsFile(t *testing.T) {
	texts := readRepository(t, os.DirFS(*root)).texts
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		if path.Ext(name) != ".md" && !strings.HasPrefix(name, "examples/") {
			continue
		}
		for _, agent := range unrestrictedAgents(texts[name]) {
			t.Errorf("%s starts an agent that runs any SQL; give it a file, even if that has only `operations: {}`:\n%s", name, agent)
		}
	}
}

func TestUnrestrictedAgentsAreFoundInEveryForm(t *testing.T) {
	for form, restriction := range map[string]string{
		"Run `assent agent postgres --service a%` for its operations.":                       " --operations a.yaml",
		"assent agent mysql --service a \\\n  --dsn-file a.dsn%\n":                           " --operations a.yaml",
		"agents: [{postgres: {service: a%}}, {mysql: {service: b, operations: b.yaml}}]":     ", operations: a.yaml",
		"  - mysql:\n      service: a%\n  - mysql:\n      service: b\n      operations: b\n": "\n      operations: a.yaml",
	} {
		for addition, want := range map[string]int{"": 1, restriction: 0} {
			text := strings.Replace(form, "%", addition, 1)
			if got := unrestrictedAgents(text); len(got) != want {
				t.Errorf("found %q in %q, want %d", got, text, want)
			}
		}
	}
}

// The README gives tests as evidence, in links whose titles are the tests' names.
func TestReadmeLinksToTestsThatExist(t *testing.T) {
	texts := readRepository(t, os.DirFS(*root)).texts
	links := regexp.MustCompile(`(?m)^\[\w+\]: (\S+_test\.go) "(\w+)"$`).FindAllStringSubmatch(texts["README.md"], -1)
	if len(links) == 0 {
		t.Fatal("the README links to no test")
	}
	for _, link := range links {
		if file, name := link[1], link[2]; !strings.Contains(texts[file], "\nfunc "+name+"(") {
			t.Errorf("%s has no %s", file, name)
		}
	}
}

// sectionHeadings returns the second-level headings of a page, in order.
func sectionHeadings(page string) []string {
	return slices.DeleteFunc(proseLines(page), func(line string) bool { return !strings.HasPrefix(line, "## ") })
}

// A reader who knows one language's guide finds each subject at the same place in the others. What only one language has
// belongs under a third-level heading.
func TestLanguageGuidesHaveTheSameSections(t *testing.T) {
	const model = "docs/guides/go-client.md"
	texts := readRepository(t, os.DirFS(*root)).texts
	want := sectionHeadings(texts[model])
	if len(want) == 0 {
		t.Fatalf("%s has no sections", model)
	}
	for _, guide := range []string{"docs/guides/java.md", "docs/guides/python.md", "docs/guides/typescript.md"} {
		if got := sectionHeadings(texts[guide]); !slices.Equal(got, want) {
			t.Errorf("%s has the sections\n%q\nbut %s has\n%q", guide, got, model, want)
		}
	}
}

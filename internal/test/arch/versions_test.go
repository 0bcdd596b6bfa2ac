package arch

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A user who installs the version that a page names must be able to build the project.
func TestStatedToolchainVersionsAreTheRequiredOnes(t *testing.T) {
	texts := readRepository(t, os.DirFS(*root)).texts
	// These pages describe earlier releases, or the programs of a measurement.
	historical := []string{"CHANGELOG.md", "docs/reference/performance.md"}
	const dependencies, workflow = "scripts/install-test-deps.sh", ".github/actions/setup/action.yml"
	for _, tool := range []struct {
		source, required string // the file that sets the version, and the version's place in that file
		stated           string
		statedIn         []string
	}{
		{
			"go.mod", `(?m)^go (1\.\d+)`, `(?:\bGo(?:\]\([^)]*\))? |golang:|go-version: ")(1\.\d+)`,
			[]string{"README.md", "docs/start/quickstart.md", "docs/guides/go-client.md", ".github/workflows/ci.yml"},
		},
		{
			"sdk/python/pyproject.toml", `requires-python = ">=(3\.\d+)`, `\b(?:Python|python install) (3\.\d+)`,
			[]string{"docs/guides/python.md", dependencies, workflow},
		},
		{
			"sdk/java/pom.xml", `<maven.compiler.release>(\d+)`, `\b(?:Java |JDK |java-version: ")(\d\d)\b`,
			[]string{"docs/guides/java.md", dependencies, workflow},
		},
		{
			"sdk/typescript/package.json", `"node": ">=(\d+)`, `\b(?:Node(?:\.js)? |node-version: ")(\d\d)\b`,
			[]string{"docs/guides/typescript.md", dependencies, workflow},
		},
		{dependencies, `require Maven (3\.\d+)`, `\b(?:Maven |maven-version: ")(3\.\d+)`, []string{"CONTRIBUTING.md", workflow}},
	} {
		required := regexp.MustCompile(tool.required).FindStringSubmatch(texts[tool.source])
		if required == nil {
			t.Errorf("%s does not match %s", tool.source, tool.required)
			continue
		}
		stated := regexp.MustCompile(tool.stated)
		for _, name := range tool.statedIn {
			if !stated.MatchString(texts[name]) {
				t.Errorf("%s does not state the version in %s", name, tool.source)
			}
		}
		for name, text := range texts {
			if !slices.Contains(tool.statedIn, name) && (!strings.HasSuffix(name, ".md") || slices.Contains(historical, name)) {
				continue
			}
			for _, match := range stated.FindAllStringSubmatch(text, -1) {
				if match[1] != required[1] {
					t.Errorf("%s says %q, but %s requires %s", name, match[0], tool.source, required[1])
				}
			}
		}
	}
}

package reason

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// stringConstants returns the constants of a file that are string literals, by name.
func stringConstants(t *testing.T, file string) map[string]string {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]string{}
	ast.Inspect(parsed, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			return true
		}
		for i, value := range spec.Values {
			if text, ok := value.(*ast.BasicLit); ok && text.Kind == token.STRING {
				found[spec.Names[i].Name], err = strconv.Unquote(text.Value)
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		return true
	})
	return found
}

// The Go client picks the reasons that it exports. Each must be in the table, under the same name.
func TestGoClientReasonsMatchTheTable(t *testing.T) {
	codes := map[string]string{}
	all := readTable(t)
	for _, e := range slices.Concat(all.Rejections, all.Aborts) {
		codes["Reason"+e.Name] = e.Code
	}
	checked := 0
	for name, text := range stringConstants(t, "../../../errors.go") {
		if strings.HasPrefix(name, "Reason") {
			checked++
			if codes[name] != text {
				t.Errorf("%s is %q, but %q in reasons.yaml", name, text, codes[name])
			}
		}
	}
	if checked < 10 {
		t.Errorf("found only %d reasons", checked)
	}
}

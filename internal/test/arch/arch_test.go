package arch

import (
	"flag"
	"go/ast"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// root can point at another checkout.
var root = flag.String("root", "../../..", "root of the module to check")

func report(t *testing.T, found []Finding) {
	t.Helper()
	for _, f := range found {
		t.Error(f)
	}
}

func TestSourceTreeFollowsArchitectureRules(t *testing.T) {
	tree, err := Parse(*root)
	if err != nil {
		t.Fatal(err)
	}
	if len(tree.Dirs) < 10 || tree.Dirs["internal/test/arch"] == nil {
		t.Fatalf("only %d packages below %s: not the module's root?", len(tree.Dirs), *root)
	}
	// These are modules of their own, which nothing here can import: they have no rings.
	product := &Tree{Fset: tree.Fset, Dirs: maps.Clone(tree.Dirs)}
	maps.DeleteFunc(product.Dirs, func(dir string, _ []*File) bool {
		return under(dir, "deploy") || under(dir, "examples/gorm") || under(dir, "scripts/performance/restate")
	})
	t.Run("imports", func(t *testing.T) { report(t, Imports(product)) })
	t.Run("clock", func(t *testing.T) { report(t, Clock(product)) })
	t.Run("inputs", func(t *testing.T) { report(t, Inputs(product, RawInputs)) })
	t.Run("bubbles", func(t *testing.T) { report(t, Bubbles(product)) })
	t.Run("renames", func(t *testing.T) { report(t, Renames(product)) })
	t.Run("names", func(t *testing.T) { report(t, Names(tree)) })
	t.Run("comments", func(t *testing.T) { report(t, Comments(tree)) })
	t.Run("skips", func(t *testing.T) { report(t, Skips(tree)) })
	t.Run("notes", func(t *testing.T) { report(t, Notes(tree)) })
}

// The architecture page is where readers look for a package, so its tree must have every folder.
func TestArchitecturePageNamesFolders(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(*root, "docs", "internals", "architecture.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, tree, _ := strings.Cut(string(page), "```\n")
	tree, _, _ = strings.Cut(tree, "```")
	var listed []string
	for line := range strings.Lines(tree) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		if strings.HasPrefix(line, "  ") {
			name = "internal/" + name
		}
		listed = append(listed, strings.TrimSuffix(name, "/"))
	}
	for folder := range Folders {
		if !slices.ContainsFunc(listed, func(name string) bool { return name != "internal" && under(folder, name) }) {
			t.Errorf("the tree in docs/internals/architecture.md does not have %s", folder)
		}
	}
}

func TestGoModHasNoReplacesOrUndocumentedDependencies(t *testing.T) {
	mod, err := exec.Command("go", "-C", *root, "mod", "edit", "-json").Output()
	if err != nil {
		t.Fatal(err)
	}
	report(t, Replaces(mod))
	page, err := os.ReadFile(filepath.Join(*root, "docs", "internals", "dependencies.md"))
	if err != nil {
		t.Fatal(err)
	}
	report(t, Dependencies(mod, page))
}

// The pure ring is checked with types, to know what is a map or a channel.
func TestPurePackagesAreDeterministic(t *testing.T) {
	tree, err := Parse(*root)
	if err != nil {
		t.Fatal(err)
	}
	var pure []string
	for dir := range tree.Dirs {
		if ringOf(dir) == Pure {
			pure = append(pure, Module+"/"+dir)
		}
	}
	slices.Sort(pure)
	listed, err := list(t.Context(), *root, pure...)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pure {
		t.Run(strings.TrimPrefix(p, Module+"/"), func(t *testing.T) {
			c, err := checkListed(p, listed)
			if err != nil {
				t.Fatal(err)
			}
			report(t, Purity(c))
			report(t, MapOrder(c))
		})
	}
}

// The tables must name only what exists, and must not allow a cycle between folders.
func TestAllowedImportsRespectLayers(t *testing.T) {
	names := slices.Concat(slices.Collect(maps.Keys(Rings)), slices.Collect(maps.Keys(Layers)))
	var visit func(route []string)
	visit = func(route []string) {
		for _, to := range Folders[route[len(route)-1]] {
			if next := match(Folders, to); slices.Contains(route, next) {
				t.Errorf("folders may import each other: %s", strings.Join(append(route, next), " -> "))
			} else if next != "" {
				visit(append(route, next))
			}
		}
	}
	for folder, imports := range Folders {
		visit([]string{folder})
		names = append(append(names, folder), imports...)
		if slices.Contains(imports, "...") && folder != "cmd" && folder != "internal/test" {
			t.Errorf("%s may import everything", folder)
		}
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(*root, strings.TrimSuffix(name, "..."))); err != nil {
			t.Error(err)
		}
	}
	for _, c := range []struct {
		from, to string
		allowed  bool
	}{
		{"internal/core/added", "internal/core/txn", true},
		{"internal/node/added", "internal/protocol/wire", true},
		{"internal/core/added", "internal/protocol/wire", false},
		{"participant", "internal/protocol/wire", false},
		{"participant", "internal/core/lock", false},
		{"internal/node/server", "internal/node/driver", false},
		{"internal/bench", "internal/node/server", false},
		{testKit, "internal/protocol/wire", false},
		{"cmd/assent", "internal/test/support/pgtest", false},
	} {
		if why := forbidden(c.from, c.to); (why == "") != c.allowed {
			t.Errorf("%s imports %s: got %q, want allowed = %t", c.from, c.to, why, c.allowed)
		}
	}
	for _, p := range pureImports {
		for _, bad := range []string{"time", "context", "sync", "os", "io", "net", "math/rand", "crypto/rand", "runtime", "log", "unsafe", "reflect"} {
			if under(p, bad) {
				t.Errorf("the pure ring may import %s", p)
			}
		}
	}
}

// testdata/tree violates every rule, and its comments state the expected findings.
func TestRulesDetectViolations(t *testing.T) {
	tree, err := Parse("testdata/tree")
	if err != nil {
		t.Fatal(err)
	}
	var found []Finding
	found = append(found, Imports(tree)...)
	found = append(found, Clock(tree)...)
	found = append(found, Bubbles(tree)...)
	found = append(found, Renames(tree)...)
	found = append(found, Names(tree)...)
	found = append(found, Comments(tree)...)
	found = append(found, Skips(tree)...)
	found = append(found, Notes(tree)...)
	var files []*ast.File
	tree.each(true, func(f *File) { files = append(files, f.AST) })
	expect(t, tree.Fset, files, found)
}

func TestInputRuleDetectsViolations(t *testing.T) {
	tree, err := Parse("testdata/inputs")
	if err != nil {
		t.Fatal(err)
	}
	found := Inputs(tree, map[string]string{"app.exempt": "its own file", "app.routed": "no longer true"})
	if len(found) == 0 || !strings.HasPrefix(found[len(found)-1].Text, "app.routed reads no raw input") {
		t.Fatalf("the stale exemption is not reported: %v", found)
	}
	expect(t, tree.Fset, []*ast.File{tree.Dirs["app"][0].AST}, found[:len(found)-1])
}

func TestPureRulesDetectViolations(t *testing.T) {
	listed, err := list(t.Context(), *root, "maps", "slices", "sort", "strings")
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob("testdata/pure/*.go")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	c, err := check("fixture", files, listed)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, c.Fset, c.Files, append(Purity(c), MapOrder(c)...))
}

func TestDependencyRuleDetectsViolations(t *testing.T) {
	mod := []byte(`{"Require":[{"Path":"a/b"},{"Path":"c","Indirect":true}]}`)
	for page, want := range map[string]int{"| `a/b` | why |\n": 0, "": 1, "| `a/b` | why |\n| `c` | why |\n": 1} {
		if found := Dependencies(mod, []byte(page)); len(found) != want {
			t.Errorf("%q: %v", page, found)
		}
	}
}

func TestReplaceRuleDetectsViolations(t *testing.T) {
	if found := Replaces([]byte(`{"Module":{"Path":"` + Module + `"},"Replace":[{"Old":{"Path":"a"}}],"Exclude":[{"Path":"b"}]}`)); len(found) != 2 {
		t.Error(found)
	}
	if found := Replaces([]byte(`{"Module":{"Path":"other"}}`)); len(found) != 1 {
		t.Error(found)
	}
	if found := Replaces([]byte(`{`)); len(found) != 1 {
		t.Error(found)
	}
}

func TestBrokenSourceIsAnError(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "x.go"), []byte("package x\nfunc {"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Parse(dir); err == nil {
		t.Error("parsed")
	}
	if _, err := Parse(filepath.Join(dir, "none")); err == nil {
		t.Error("parsing a missing directory succeeded")
	}
	if _, err := list(t.Context(), *root, "./no/such/package"); err == nil {
		t.Error("listing a missing package succeeded")
	}
	if _, err := checkListed("none", nil); err == nil {
		t.Error("checking a missing package succeeded")
	}
}

var wants = regexp.MustCompile(`// want((?: "[^"]*")+)`)

// expect compares findings with the comments `// want "text" "text"`: each text
// is a regular expression for one finding of its line.
func expect(t *testing.T, fset *token.FileSet, files []*ast.File, found []Finding) {
	t.Helper()
	type line struct {
		file string
		line int
	}
	wanted := map[line][]string{}
	for _, f := range files {
		for _, group := range f.Comments {
			for _, c := range group.List {
				m := wants.FindStringSubmatch(c.Text)
				if m == nil {
					continue
				}
				p := fset.Position(c.Pos())
				at := line{p.Filename, p.Line}
				wanted[at] = append(wanted[at], strings.Split(strings.Trim(m[1], ` "`), `" "`)...)
			}
		}
	}
	if len(wanted) == 0 {
		t.Fatal("the fixtures expect nothing")
	}
	for _, f := range found {
		at := line{f.Pos.Filename, f.Pos.Line}
		i := slices.IndexFunc(wanted[at], func(text string) bool { return regexp.MustCompile(text).MatchString(f.Text) })
		if i < 0 {
			t.Errorf("not expected: %s", f)
			continue
		}
		wanted[at] = slices.Delete(wanted[at], i, i+1)
	}
	for at, texts := range wanted {
		for _, text := range texts {
			t.Errorf("%s:%d: nothing found that matches %q", at.file, at.line, text)
		}
	}
}

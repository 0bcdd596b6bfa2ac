//go:build deep

package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

type importer map[string]*types.Package

func (i importer) Import(path string) (*types.Package, error) { return i[path], nil }

// A bug can also go stale in the lines that it adds, so this test checks types too. That is much quicker than a build.
func TestEveryBugFitsItsPlace(t *testing.T) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	planted, err := plantAll(root)
	if err != nil || len(planted) == 0 {
		t.Fatalf("%d files have bugs: %v", len(planted), err)
	}
	patterns := []string{mutantPackage}
	for file := range planted {
		patterns = append(patterns, filepath.Dir(file))
	}
	const mode = packages.NeedName | packages.NeedFiles | packages.NeedImports | packages.NeedDeps | packages.NeedTypes
	loaded, err := packages.Load(&packages.Config{Dir: root, Mode: mode}, patterns...)
	if err != nil || packages.PrintErrors(loaded) > 0 {
		t.Fatalf("the packages do not load: %v", err)
	}
	imports := importer{}
	for p := range packages.Postorder(loaded) {
		imports[p.PkgPath] = p.Types
	}
	for _, p := range loaded {
		fset := token.NewFileSet()
		var files []*ast.File
		for _, name := range p.GoFiles {
			var source any // nil reads the file
			if text, ok := planted[name]; ok {
				source = text
				delete(planted, name)
			}
			f, err := parser.ParseFile(fset, name, source, parser.SkipObjectResolution)
			if err != nil {
				t.Fatalf("with the bugs of testdata/bugs: %v", err)
			}
			files = append(files, f)
		}
		if _, err := (&types.Config{Importer: imports}).Check(p.PkgPath, fset, files, nil); err != nil {
			t.Errorf("with the bugs of testdata/bugs: %v", err)
		}
	}
	for file := range planted {
		t.Errorf("%s has bugs, but is in no package", file)
	}
}

const source = `package p

func f() {
	a() // why

	// A comment.
	b("//x")
	a()
}
`

func TestHunksIgnoreCommentsAndSpacing(t *testing.T) {
	got, err := plant(source, " a( )\n-b(\"//x\")\n+c()\n\n func f() {\n+d()\n")
	want := "package p; import \"" + mutantPackage + "\"\n\n func f() {\nd()\n a( )\nc()\n\ta()\n}\n"
	if err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestHunksThatDoNotFitAreRejected(t *testing.T) {
	for diff, want := range map[string]string{
		" a()\n+c()":        "occur 2 times",
		"-b(\"//y\")\n+c()": "occur 0 times",
		"+c()":              "need a line of context",
		"@@ -1 +1 @@":       "must start with",
	} {
		if _, err := plant(source, diff); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", diff, err, want)
		}
	}
}

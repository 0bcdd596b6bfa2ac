package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/assent-tx/assent"

// tiers lists each tier with the build tags that its commands in the Makefile set. A test file belongs to the
// first tier that builds it.
var tiers = []struct {
	name string
	tags []string
}{
	{"default", nil},
	{"integration", []string{"integration", "previouslevel"}},
	{"deep", []string{"integration", "deep", "deploy", "servers"}},
}

// test is a function that `go test` runs.
type test struct {
	pkg, name string
	tier      string
	slowRace  bool // it has the directive //tiers:slowrace
}

// skippedDirs have no tests. The SDKs' builds may be changing some of them.
var skippedDirs = []string{"testdata", "node_modules", "target"}

// inventory returns the tests below root that are built on this operating system. It fails if no tier builds
// some test file on any of the systems that we test.
func inventory(root, goos string) (tests []test, err error) {
	err = filepath.WalkDir(root, func(file string, d fs.DirEntry, err error) error {
		switch name := d.Name(); {
		case err != nil:
			return err
		case d.IsDir() && file != root && (name[0] == '.' || slices.Contains(skippedDirs, name) || file == filepath.Join(root, "bin")):
			return filepath.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		case tierOf(file, "linux") == "" && tierOf(file, "darwin") == "":
			return fmt.Errorf("%s is in no tier: give it no build tag, \"integration\" or \"deep\"", file)
		}
		tier := tierOf(file, goos)
		if tier == "" {
			return nil
		}
		dir, err := filepath.Rel(root, filepath.Dir(file))
		if err != nil {
			return err
		}
		found, err := testsIn(file)
		for _, t := range found {
			t.pkg = path.Join(module, filepath.ToSlash(dir))
			t.tier = tier
			tests = append(tests, t)
		}
		return err
	})
	return tests, err
}

// tierOf returns "" if no tier builds the file.
func tierOf(file, goos string) string {
	ctx := build.Default
	ctx.GOOS = goos
	for _, tier := range tiers {
		ctx.BuildTags = tier.tags
		if match, err := ctx.MatchFile(filepath.Split(file)); err == nil && match {
			return tier.name
		}
	}
	return ""
}

var testName = regexp.MustCompile(`^(Test|Fuzz)($|\P{Ll})`)

func testsIn(file string) (tests []test, err error) {
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	for _, decl := range parsed.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil && testName.MatchString(f.Name.Name) && f.Name.Name != "TestMain" {
			slow := f.Doc != nil && slices.ContainsFunc(f.Doc.List, func(c *ast.Comment) bool { return c.Text == "//tiers:slowrace" })
			tests = append(tests, test{name: f.Name.Name, slowRace: slow})
		}
	}
	for _, example := range doc.Examples(parsed) {
		if example.Output != "" || example.EmptyOutput { // other examples are only compiled
			tests = append(tests, test{name: "Example" + example.Name})
		}
	}
	return tests, nil
}

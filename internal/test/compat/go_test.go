package compat

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

// goDiffers maps each deliberate break to the words with which the changelog names it.
var goDiffers = map[string]string{
	"assent.Branch.Result: removed":                "`RawResult`",
	"assent.Branch.Results: removed":               "`RawResults`",
	"experiments.BatchingSide.TableDepth: removed": "`assent bench --scaling` counts work",
}

// Programs that were compiled with the Go packages of the previous release compile with today's.
func TestGoPackagesStayCompatible(t *testing.T) {
	released := releasedPackages(t)
	var paths []string
	for _, p := range released {
		paths = append(paths, p.Path())
	}
	// Loading the syntax makes this process read the source files, so that changing them
	// invalidates the test cache.
	mode := packages.NeedName | packages.NeedFiles | packages.NeedCompiledGoFiles | packages.NeedImports | packages.NeedTypes | packages.NeedSyntax
	today, err := packages.Load(&packages.Config{Context: t.Context(), Mode: mode}, paths...)
	if err != nil {
		t.Fatal(err)
	}
	var broken []string
	for _, old := range released {
		i := slices.IndexFunc(today, func(p *packages.Package) bool { return p.PkgPath == old.Path() })
		if i < 0 || len(today[i].Errors) > 0 {
			t.Errorf("package %s is gone, or does not compile", old.Path())
			continue
		}
		broken = append(broken, goBreaks(old, today[i].Types)...)
	}
	requireAnnounced(t, broken, goDiffers)
}

func goBreaks(old, now *types.Package) []string {
	var broken []string
	for _, c := range apidiff.Changes(old, now).Changes {
		if !c.Compatible {
			broken = append(broken, old.Name()+"."+c.Message)
		}
	}
	return broken
}

// releasedPackages are the public packages of the previous release.
func releasedPackages(t *testing.T) []*types.Package {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("testdata", Previous, "go", "*.gz"))
	if err != nil || len(files) < 5 {
		t.Fatalf("the release had more packages than %q: %v", files, err)
	}
	var list []*types.Package
	for _, name := range files {
		p, err := readPackage(name)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		list = append(list, p)
	}
	return list
}

// readPackage reads what `apidiff -w` wrote: the path of the package, and its export data.
func readPackage(name string) (*types.Package, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	if err != nil {
		return nil, err
	}
	data := bufio.NewReader(unzipped)
	path, err := data.ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("no path: %w", err)
	}
	return gcexportdata.Read(data, token.NewFileSet(), map[string]*types.Package{}, strings.TrimSpace(path))
}

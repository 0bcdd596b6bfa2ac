package arch

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
)

// match returns the longest name in table that is dir or a directory above it, or "".
func match[V any](table map[string]V, dir string) string {
	for {
		if _, ok := table[dir]; ok {
			return dir
		}
		dir = path.Dir(dir)
		if dir == "." {
			return ""
		}
	}
}

func ringOf(dir string) Ring { return cmp.Or(Rings[match(Rings, dir)], Edge) }

// Imports checks that every package is in a known folder, and that the tables allow each import in its non-test files.
func Imports(t *Tree) (found []Finding) {
	for _, dir := range t.sorted() {
		if match(Folders, dir) == "" {
			found = append(found, t.finding(t.Dirs[dir][0].AST.Package,
				"package %s is not in the table of internal/test/arch: move it into a folder, or add one with what it may import", dir))
		}
	}
	t.each(false, func(f *File) {
		if match(Folders, f.Dir) == "" {
			return
		}
		for _, spec := range f.AST.Imports {
			p := importPath(spec)
			if spec.Name != nil && spec.Name.Name == "." {
				found = append(found, t.finding(spec.Pos(), "dot import of %s hides where names come from", p))
			}
			relative, inModule := strings.CutPrefix(p, Module+"/")
			if p == Module {
				relative, inModule = ".", true
			}
			if !inModule {
				found = append(found, t.library(f, spec, p)...)
			} else if why := forbidden(f.Dir, relative); why != "" {
				found = append(found, t.finding(spec.Pos(), "%s may not import %s: %s", f.Dir, relative, why))
			}
		}
	})
	return found
}

// forbidden returns why one package of this module may not import another, or "" if it may.
func forbidden(from, to string) string {
	folder := match(Folders, from)
	allowed := func(name string) bool { return name == "..." || under(to, name) }
	importers, layered := Layers[to]
	switch ring := ringOf(to); {
	case !allowed(folder) && !slices.ContainsFunc(Folders[folder], allowed):
		return "see Folders in internal/test/arch"
	case layered && under(from, "internal/node") && !slices.Contains(importers, from):
		return "see Layers in internal/test/arch"
	case to == "internal/node/server" && from != "internal/node" && from != "cmd/assent":
		return "start a node through internal/node"
	case under(to, "internal/test") && !under(from, "internal/test"):
		return "it is test support"
	case ringOf(from) == Pure && ring != Pure:
		return "the pure ring imports only pure packages"
	case ringOf(from) == Public && ring != Public && ring != Pure:
		return "users compile it, so it imports only public and pure packages"
	}
	return ""
}

func (t *Tree) library(f *File, spec *ast.ImportSpec, p string) (found []Finding) {
	if ringOf(f.Dir) == Pure && !slices.Contains(pureImports, p) {
		return []Finding{t.finding(spec.Pos(), "the pure ring may not import %s: its inputs are values, time and randomness included", p)}
	}
	if host, _, _ := strings.Cut(p, "/"); f.Dir == testKit && strings.Contains(host, ".") {
		return []Finding{t.finding(spec.Pos(), "the test kit may not import %s: it uses only the standard library", p)}
	}
	for prefix, dirs := range Libraries {
		allowed := slices.ContainsFunc(dirs, func(dir string) bool {
			tree, all := strings.CutSuffix(dir, "/...")
			return dir == f.Dir || all && under(f.Dir, tree)
		})
		if under(p, prefix) && !allowed {
			found = append(found, t.finding(spec.Pos(), "%s may not import %s; it belongs to %s", f.Dir, p, strings.Join(dirs, ", ")))
		}
	}
	return found
}

// Clock finds uses of the real clock outside the edges.
func Clock(t *Tree) (found []Finding) {
	t.each(false, func(f *File) {
		ring := ringOf(f.Dir)
		if ring == Edge || ring == Public && !slices.Contains(clockFree, f.Dir) {
			return
		}
		selectors(f.AST, func(at token.Pos, pkg, name string) {
			if slices.Contains(clock[pkg], name) {
				found = append(found, t.finding(at, "%s.%s outside the edges: take the time as a value", pkg, name))
			}
		})
	})
	return found
}

// Bubbles finds tests that enter virtual time without internal/test/support/bubble.
func Bubbles(t *Tree) (found []Finding) {
	t.each(true, func(f *File) {
		selectors(f.AST, func(at token.Pos, pkg, name string) {
			if pkg == "testing/synctest" && name == "Test" && f.Dir != "internal/test/support/bubble" {
				found = append(found, t.finding(at, "synctest.Test can crash the race detector: use bubble.Test"))
			}
		})
	})
	return found
}

// Renames finds files that the product renames without internal/node/durable. A power cut can undo such a rename.
func Renames(t *Tree) (found []Finding) {
	t.each(false, func(f *File) {
		selectors(f.AST, func(at token.Pos, pkg, name string) {
			if pkg == "os" && name == "Rename" && f.Dir != "internal/node/durable" && !under(f.Dir, "internal/test") {
				found = append(found, t.finding(at, "a power cut can undo os.Rename: use internal/node/durable"))
			}
		})
	})
	return found
}

// Names finds packages and directories with meaningless names, such as util.
func Names(t *Tree) (found []Finding) {
	for _, dir := range t.sorted() {
		name := strings.TrimSuffix(t.Dirs[dir][0].AST.Name.Name, "_test")
		if slices.Contains(badNames, name) || slices.Contains(badNames, path.Base(dir)) {
			found = append(found, t.finding(t.Dirs[dir][0].AST.Package, "package %s in %s: name it after what it owns", name, dir))
		}
	}
	return found
}

// Comments requires a package comment in every package, including those that contain only tests.
func Comments(t *Tree) (found []Finding) {
	for _, dir := range t.sorted() {
		files := t.Dirs[dir]
		if !slices.ContainsFunc(files, func(f *File) bool { return f.AST.Doc != nil && strings.TrimSpace(f.AST.Doc.Text()) != "" }) {
			found = append(found, t.finding(files[0].AST.Package, "package %s has no package comment", dir))
		}
	}
	return found
}

// Skips finds tests that skip themselves. A test must fail if something that it needs is not installed.
func Skips(t *Tree) (found []Finding) {
	t.each(true, func(f *File) {
		if !f.Test && !slices.ContainsFunc(f.AST.Imports, func(s *ast.ImportSpec) bool { return importPath(s) == "testing" }) {
			return
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			if sel, ok := call.Fun.(*ast.SelectorExpr); ok && slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, sel.Sel.Name) {
				found = append(found, t.finding(call.Pos(), "a test may not skip itself: let it fail and say what is missing"))
			}
			return true
		})
		selectors(f.AST, func(at token.Pos, pkg, name string) {
			if pkg == "testing" && name == "Short" {
				found = append(found, t.finding(at, "testing.Short skips in disguise: bound the test by a flag with a default"))
			}
		})
	})
	return found
}

// Notes finds comments that defer work, such as those that start with TODO.
func Notes(t *Tree) (found []Finding) {
	t.each(true, func(f *File) {
		if f.Generated {
			return
		}
		for _, group := range f.AST.Comments {
			for _, c := range group.List {
				text := strings.TrimLeft(c.Text, "/* \t")
				for _, word := range []string{"TODO", "FIXME", "XXX", "HACK"} {
					if strings.HasPrefix(text, word) {
						found = append(found, t.finding(c.Pos(), "%s: do it, or open an issue", word))
					}
				}
			}
		}
	})
	return found
}

// Replaces finds replace and exclude directives in go.mod. They apply only to the main module, so users
// of this module would build with different dependencies. It also checks the module path. mod is the output
// of `go mod edit -json`.
func Replaces(mod []byte) (found []Finding) {
	var m struct {
		Module           struct{ Path string }
		Replace, Exclude []json.RawMessage
	}
	if err := json.Unmarshal(mod, &m); err != nil {
		return []Finding{{Text: fmt.Sprintf("go.mod: %v", err)}}
	}
	if m.Module.Path != Module {
		found = append(found, Finding{Text: fmt.Sprintf("go.mod is of %q, not of %q", m.Module.Path, Module)})
	}
	for _, r := range append(m.Replace, m.Exclude...) {
		found = append(found, Finding{Text: fmt.Sprintf("go.mod: no replace or exclude directive: %s", r)})
	}
	return found
}

// dependencyRow matches a Markdown table row that starts with a module path.
var dependencyRow = regexp.MustCompile("(?m)^\\| `([^`]+)` \\|")

// Dependencies checks that page lists exactly the module's direct requirements. mod is the output of
// `go mod edit -json`.
func Dependencies(mod, page []byte) (found []Finding) {
	var m struct {
		Require []struct {
			Path     string
			Indirect bool
		}
	}
	if err := json.Unmarshal(mod, &m); err != nil {
		return []Finding{{Text: fmt.Sprintf("go.mod: %v", err)}}
	}
	var listed []string
	for _, row := range dependencyRow.FindAllSubmatch(page, -1) {
		listed = append(listed, string(row[1]))
	}
	for _, r := range m.Require {
		i := slices.Index(listed, r.Path)
		switch {
		case i >= 0 && !r.Indirect:
			listed = slices.Delete(listed, i, i+1)
		case i < 0 && !r.Indirect:
			found = append(found, Finding{Text: fmt.Sprintf("docs/internals/dependencies.md does not say why go.mod requires %s", r.Path)})
		}
	}
	for _, p := range listed {
		found = append(found,
			Finding{Text: fmt.Sprintf("docs/internals/dependencies.md lists %s twice, or go.mod does not require it directly", p)})
	}
	return found
}

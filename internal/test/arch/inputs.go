package arch

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"
)

// rawReaders lists, by package, the functions that read input without normalizing it, and the
// replacement for each.
var rawReaders = map[string]map[string]string{
	"os": {
		"Getenv": "input.Value(os.Getenv(...))", "LookupEnv": "input.Value(os.Getenv(...))", "Environ": "input.Value(os.Getenv(...))",
		"ExpandEnv": "input.Path", "ReadFile": "input.ReadFile", "Open": "input.ReadFile",
		"DirFS": "input.ReadFile", "OpenRoot": "input.ReadFile",
	},
	"time":       {"ParseDuration": "input.Duration"},
	"crypto/tls": {"LoadX509KeyPair": "input.KeyPair"},
	"flag":       {"Parse": "kong with config.Flags", "NewFlagSet": "kong with config.Flags"},
	"go.yaml.in/yaml/v4": {
		"Unmarshal": "yamlfile.Parse", "NewDecoder": "yamlfile.Parse", "Load": "yamlfile.Parse", "NewLoader": "yamlfile.Parse",
	},
}

// rawMethods is like rawReaders, but for methods, which are matched by name only.
var rawMethods = map[string]string{
	"AppendCertsFromPEM": "input.AddAuthorities", "FormValue": "input.Form", "PostFormValue": "input.Form",
}

// Inputs finds files, variables, durations, command lines and forms that are read without internal/text/input or
// internal/text/yamlfile. exempt holds directories and functions ("dir.name", "dir.type.name")
// that may do so, each with the reason. TestEveryFlagIsReadAsTyped in cmd/assent checks single flags.
func Inputs(t *Tree, exempt map[string]string) (found []Finding) {
	needed := map[string]bool{}
	t.each(false, func(f *File) {
		for _, decl := range f.AST.Decls {
			raw := t.rawInputs(f, decl)
			location := f.Dir
			if fn, ok := decl.(*ast.FuncDecl); ok && exempt[location] == "" {
				location += "." + funcName(fn)
			}
			needed[location] = needed[location] || len(raw) > 0
			if exempt[location] == "" {
				found = append(found, raw...)
			}
		}
	})
	for _, location := range slices.Sorted(maps.Keys(exempt)) {
		if !needed[location] {
			found = append(found, Finding{Text: location + " reads no raw input any more: remove it from RawInputs in internal/test/arch"})
		}
	}
	return found
}

func (t *Tree) rawInputs(f *File, decl ast.Decl) (found []Finding) {
	type member struct{ pkg, name string }
	imported, uses := map[token.Pos]member{}, map[member]bool{}
	selectors(&ast.File{Name: f.AST.Name, Imports: f.AST.Imports, Decls: []ast.Decl{decl}}, func(at token.Pos, pkg, name string) {
		imported[at], uses[member{pkg, name}] = member{pkg, name}, true
	})
	const typed, config = Module + "/internal/text/input", Module + "/internal/config"
	cleaned := map[ast.Expr]bool{} // functions whose result is passed directly to package input
	ast.Inspect(decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if _, direct := n.Fun.(*ast.SelectorExpr); direct && imported[n.Pos()].pkg == typed {
				for _, arg := range n.Args {
					if inner, ok := arg.(*ast.CallExpr); ok {
						cleaned[inner.Fun] = true
					}
				}
			}
		case *ast.SelectorExpr:
			name, replacement := n.Sel.Name, rawMethods[n.Sel.Name]
			m := imported[n.Pos()]
			switch _, qualified := n.X.(*ast.Ident); {
			case qualified && m == member{"github.com/alecthomas/kong", "New"} && f.Dir != "internal/config" && !uses[member{config, "Flags"}]:
				replacement = "the option config.Flags"
			case qualified && m.pkg != "":
				replacement = rawReaders[m.pkg][name]
			case name == "ParseForm" && !uses[member{typed, "Form"}], name == "Query" && isURL(n.X):
				replacement = "input.Form"
			}
			if replacement != "" && !cleaned[n] {
				found = append(found,
					t.finding(n.Pos(), "%s takes input as it stands: use %s, or list the function in RawInputs if no person writes this input",
						name, replacement))
			}
		}
		return true
	})
	return found
}

// funcName returns the function's name, prefixed with the receiver type if it is a method.
func funcName(fn *ast.FuncDecl) string {
	if fn.Recv == nil {
		return fn.Name.Name
	}
	return strings.TrimPrefix(types.ExprString(fn.Recv.List[0].Type), "*") + "." + fn.Name.Name
}

// isURL reports whether x selects a field named URL, such as that of an HTTP request.
func isURL(x ast.Expr) bool {
	sel, ok := x.(*ast.SelectorExpr)
	return ok && sel.Sel.Name == "URL"
}

// RawInputs are the directories and functions that may bypass internal/text/input, and why.
var RawInputs = map[string]string{
	"internal/text/input":    "the reader itself",
	"internal/text/yamlfile": "the reader itself",

	"internal/heapfloor":                          "checks whether a variable of the Go runtime is set",
	"internal/node/history":                       "its own binary files",
	"internal/conformance/participantsuite.shell": "the output of a command",
	"examples/conformance/client":                 "variables that the conformance suite sets",
	"examples/conformance/participant":            "variables that the conformance suite sets",

	"cmd/assent.serveCmd.newRestarter": "passes the environment to the next process",

	"cmd/assent.endsMidLine":        "the last byte of an export",
	"cmd/assent.restoreCmd.Run":     "a backup is binary",
	"cmd/assent.readInput":          "a file or standard input, decoded by input.Text",
	"cmd/assent.secureCertCmd.node": "copies the files that secure init wrote",
	"cmd/assent.addSyncThread":      "checks whether a variable of the Go runtime is set",

	"..submitted.timeForMark":                     "reads a node's response",
	"discovery.Config.complete":                   "Split is input.List",
	"discovery.RefusedError.readDetail":           "reads a node's response",
	"participant.binding.inDoubt":                 "reads a node's request",
	"participant/internal/serve.NewAuthenticator": "input.ReadSecret resolves the file name",

	"internal/agent/mysql.dsn.readParameters": "a parameter of a DSN, in the driver's syntax",

	"internal/config.file.Resolve": "checks whether a variable is set; kong reads it through the flag's mapper",
	"internal/config.settle":       "checks whether a variable is blank",
	"internal/config.Unread":       "lists the names of variables",

	"internal/node/telemetry.prepareLibraries": "lists the names of variables",

	"internal/node/cluster": "reads the node's own files in the data directory",
	"internal/node/replog":  "reads the node's own files in the data directory",

	"examples/checkout":                "uses only what users can import",
	"examples/patterns":                "uses only what users can import",
	"examples/shop":                    "uses only what users can import",
	"assenttest":                       "its Recorder reads only what the Go client writes",
	"examples/stripe":                  "uses only what users can import",
	"scripts/plant":                    "test tool",
	"internal/test/arch":               "test tool",
	"internal/bench":                   "reads /proc, and passes the environment on",
	"internal/fault/envfault":          "test builds only",
	"internal/test/support/mutant":     "test builds only",
	"internal/testbed/localserver":     "test bed",
	"internal/testbed/serveproc":       "test bed",
	"internal/test/support/testkit":    "test bed",
	"internal/test/support/wiretest":   "test bed",
	"internal/test/support/kafkatest":  "test bed",
	"internal/test/support/mysqltest":  "test bed",
	"internal/test/support/natstest":   "test bed",
	"internal/test/support/rabbittest": "test bed",
	"internal/test/support/pgtest":     "test bed",
	"internal/test/support/redistest":  "test bed",
	"scripts/openapi":                  "build tool",
	"scripts/performance":              "build tool",
	"scripts/performance/experiments":  "build tool",
	"scripts/performance/tpcc":         "build tool",
	"scripts/tiers":                    "build tool",
}

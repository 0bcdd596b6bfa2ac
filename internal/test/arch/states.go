package arch

import (
	"go/ast"
	"go/types"
	"strings"
)

// statesPackage declares the types of states. Their names end in "State".
const statesPackage = Module + "/internal/protocol/wire"

// States finds string literals that stand for a state. Go converts a literal to any string type, so the compiler would
// accept a misspelled state. Only the empty string and the declaration of a constant may use a literal.
func States(c *Checked) (found []Finding) {
	for _, f := range c.Files {
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.ValueSpec:
				_, constant := c.Info.Defs[n.Names[0]].(*types.Const)
				return !constant
			case *ast.BasicLit:
				if state := stateType(c.Info.TypeOf(n)); state != "" && n.Value != `""` {
					found = append(found, Finding{Pos: c.Fset.Position(n.Pos()), Text: n.Value + " is a " + state + ": use its constant"})
				}
			}
			return true
		})
	}
	return found
}

// stateType returns the name of t if t is the type of a state, and otherwise "".
func stateType(t types.Type) string {
	named, ok := t.(*types.Named)
	if !ok || named.Obj().Pkg() == nil || named.Obj().Pkg().Path() != statesPackage || !strings.HasSuffix(named.Obj().Name(), "State") {
		return ""
	}
	return "wire." + named.Obj().Name()
}

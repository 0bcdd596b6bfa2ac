package sqlagent

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/typed"
	"github.com/assent-tx/assent/internal/wire"
)

// maxFileBytes limits the size of an operations file.
const maxFileBytes = 1 << 20

// operationsFile is the contents of --operations, by the name of each operation. Only template.disabled changes.
type operationsFile map[string]*template

// template is a declared operation.
type template struct {
	wire.Declaration
	params     []param
	statements []templateStatement
	disabled   atomic.Pointer[string] // why the server rejects one of the statements; nil if it does not
}

type templateStatement struct {
	Statement          // every argument is null
	params    []string // the parameter of each argument
	line      int
}

func didYouMean(name string, params map[string]string) string {
	if len(params) == 0 {
		return ""
	}
	return fmt.Sprintf(" (did you mean %q?)", typed.Nearest(name, slices.Sorted(maps.Keys(params))))
}

// names lists the operations for an error message.
func (f operationsFile) names() string { return strings.Join(slices.Sorted(maps.Keys(f)), ", ") }

// expand returns the statements of the operation that a payload names, with its parameters as arguments.
func (f operationsFile) expand(name string, payload declare.Payload) (*Operation, error) {
	t := f[name]
	if t == nil {
		return nil, fmt.Errorf("%.64q is not an operation of this service, which has: %s", name, f.names())
	}
	values := make(map[string]json.RawMessage, len(t.Params))
	for i := range t.params {
		p := &t.params[i]
		value, err := p.argument(payload[p.name])
		if err != nil {
			return nil, fmt.Errorf("%s: parameter %q %w", name, p.name, err)
		}
		values[p.name] = value
	}
	// Ignoring a field would silently drop part of the request, such as one that only a newer file knows.
	for _, field := range slices.Sorted(maps.Keys(payload)) {
		if field != "op" && values[field] == nil {
			return nil, fmt.Errorf("%s has no parameter %.64q%s", name, field, didYouMean(field, t.Params))
		}
	}
	op := &Operation{Statements: make([]Statement, len(t.statements))}
	for i, s := range t.statements {
		op.Statements[i] = s.Statement
		op.Statements[i].Args = make([]json.RawMessage, len(s.params))
		for j, param := range s.params {
			op.Statements[i].Args[j] = values[param]
		}
	}
	return op, nil
}

// sameDeclaration reports whether the coordinator derives the same locks for both. nil equals nothing.
func sameDeclaration(a, b *template) bool {
	return a != nil && b != nil && maps.Equal(a.Params, b.Params) && slices.Equal(a.Locks, b.Locks)
}

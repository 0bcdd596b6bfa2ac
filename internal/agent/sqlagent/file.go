package sqlagent

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// maxFileBytes limits the size of an operations file.
const maxFileBytes = 1 << 20

// operationsFile has the operations of the --operations file, by name. The templates are read-only, except for state
// with its own synchronization, such as template.disabled and template.checks.
type operationsFile map[string]*template

// template is a declared operation.
type template struct {
	wire.Declaration
	params        []param
	statements    []templateStatement    // what the prepare runs: statements or reserve
	definition    *definition            // nil unless the operation reserves
	allStatements []templateStatement    // the field statements, followed by the confirm and the cancel
	disabled      atomic.Pointer[string] // why the server rejects one of the statements; nil if it does not

	deriveLocks func(declare.Payload) ([]wire.DeclaredLock, error) // nil unless the operation reserves
	example     *example                                           // may be nil
	writes      bool                                               // the file says so, or a statement shows it

	calls   []string               // see calledNames; nil if the file or a statement settles whether the operation writes
	verb    string                 // see doubtfulVerb; empty in those cases too
	routine atomic.Pointer[string] // see writingRoutine

	// A mistake that could lose data disables the operation; see whyUnsafe.
	mistake string                   // the first such mistake that the parser has found, or empty
	numeric atomic.Pointer[[]string] // the text parameters that fill a numeric placeholder; nil until the server has described them
	logged  []string                 // see logRounding

	handWritten bool     // the file has its reserve, confirm or cancel; only then do rehearse and mayDiffer apply
	rehearse    *bool    // nil unless the file sets rehearse
	mayDiffer   []string // the columns that a cancel need not restore
	checks      checkCache

	derived *derivation // nil unless the operation consists of declared changes
}

// templateStatement is a statement of the file. Its JSON is part of a stored definition.
type templateStatement struct {
	SQL       string       `json:"sql"`
	Params    []string     `json:"args,omitempty"` // the parameter of each argument
	Lists     []bool       `json:"lists,omitempty"`
	Expect    *Expectation `json:"expect,omitempty"`
	UsualRows *int64       `json:"usual_rows,omitempty"` // see change.Traits
	line      int

	readsGeneratedKey bool
	settings          []string // see settingsOf
	silent            bool     // see Statement
	anyRows           bool     // likewise
	implied           bool     // likewise
}

// arguments maps each parameter to the value that is sent to the database.
type arguments map[string]json.RawMessage

// bind returns the statements with their arguments. A missing argument is null.
func (a arguments) bind(statements []templateStatement) *Operation {
	op := &Operation{Statements: make([]Statement, len(statements))}
	for i, s := range statements {
		args := make([]json.RawMessage, len(s.Params))
		for j, param := range s.Params {
			args[j] = a[param]
			if args[j] == nil {
				args[j] = json.RawMessage(null)
			}
		}
		op.Statements[i] = Statement{
			SQL: s.SQL, Args: args, Expect: s.Expect, Lists: s.Lists, AnyRows: s.anyRows, silent: s.silent, usualRows: s.UsualRows,
			Implied: s.implied,
		}
	}
	return op
}

// invocation is a declared operation with its arguments.
type invocation struct {
	*template
	args   arguments
	locks  []wire.DeclaredLock // every spelling of the keys; set only if the operation reserves
	policy rehearsalPolicy
	// effects describes each statement of the confirm. It is set only if a CHECK requires a rehearsal of the branch.
	effects []confirmEffects
}

// countReserving returns the number of operations that reserve.
func (f operationsFile) countReserving() (n int) {
	for _, t := range f {
		if t.reserves() {
			n++
		}
	}
	return n
}

func didYouMean(name string, params map[string]string) string {
	if len(params) == 0 {
		return ""
	}
	return fmt.Sprintf(" (did you mean %q?)", input.Nearest(name, slices.Sorted(maps.Keys(params))))
}

// omitted returns the parameters that the payload lacks.
func omitted(params map[string]string, payload declare.Payload) map[string]string {
	params = maps.Clone(params)
	maps.DeleteFunc(params, func(name, _ string) bool { return payload[name] != nil })
	return params
}

// names lists the operations for an error message.
func (f operationsFile) names() string { return strings.Join(slices.Sorted(maps.Keys(f)), ", ") }

// missingOp returns the error for a payload that names no operation. payload is nil if it is not an object.
func (f operationsFile) missingOp(payload declare.Payload) error {
	if payload == nil {
		return fmt.Errorf(`the payload is not a JSON object: send an object whose "op" is one of: %s`, f.names())
	}
	return fmt.Errorf(`the payload has no "op": set it to one of: %s`, f.names())
}

// expand returns the operation that a payload names, with its arguments.
func (f operationsFile) expand(name string, payload declare.Payload) (invocation, error) {
	t := f[name]
	if t == nil {
		return invocation{}, fmt.Errorf("%.64q is not an operation of this service, which has: %s", name, f.names())
	}
	if t.isOutdated() {
		return invocation{}, errOutdated
	}
	values := make(arguments, len(t.Params))
	for i := range t.params {
		p := &t.params[i]
		value, err := p.argument(payload[p.name])
		if err != nil {
			return invocation{}, fmt.Errorf("%s: parameter %q %w", name, p.name, err)
		}
		values[p.name] = value
	}
	// Ignoring a field would silently drop part of the request, such as one that only a newer file knows.
	for _, field := range slices.Sorted(maps.Keys(payload)) {
		if field != "op" && values[field] == nil {
			return invocation{}, fmt.Errorf("%s has no parameter %.64q%s", name, field, didYouMean(field, omitted(t.Params, payload)))
		}
	}
	if !t.reserves() {
		return invocation{template: t, args: values}, nil
	}
	locks, err := t.deriveLocks(payload)
	return invocation{template: t, args: values, locks: locks}, err
}

// sameDeclaration reports whether the coordinator derives the same locks for both templates. It returns false
// if either is nil.
func sameDeclaration(a, b *template) bool {
	return a != nil && b != nil && maps.Equal(a.Params, b.Params) && slices.Equal(a.Locks, b.Locks)
}

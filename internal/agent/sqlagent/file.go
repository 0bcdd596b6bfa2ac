package sqlagent

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"go.yaml.in/yaml/v3"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/typed"
	"github.com/assent-tx/assent/internal/wire"
	"github.com/assent-tx/assent/internal/yamlfile"
)

// maxFileBytes limits the size of an operations file.
const maxFileBytes = 1 << 20

// operationsFile is the contents of --operations, by the name of each operation. Only template.disabled changes.
type operationsFile map[string]*template

// template is a declared operation.
type template struct {
	wire.Declaration
	statements []templateStatement
	disabled   atomic.Pointer[string] // why the server rejects one of the statements; nil if it does not
}

type templateStatement struct {
	Statement          // every argument is null
	params    []string // the parameter of each argument
	line      int
}

// parseFile parses and validates an operations file. Errors name the line.
func parseFile(text []byte) (operationsFile, error) {
	doc, err := yamlfile.Parse(text)
	if err != nil {
		return nil, err
	}
	var top struct {
		Operations yaml.Node `yaml:"operations"`
	}
	if doc != nil {
		if err := yamlfile.Decode(doc, &top); err != nil {
			return nil, err
		}
	}
	file, all := operationsFile{}, map[string]wire.Declaration{}
	err = eachEntry(&top.Operations, "operations", func(key, value *yaml.Node) error {
		t, err := parseTemplate(key, value)
		if err == nil {
			file[key.Value], all[key.Value] = t, t.Declaration
		}
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case len(file) == 0:
		return nil, errors.New(`it declares no operations: list them under "operations:"`)
	}
	return file, declare.Check(wire.Declarations{Operations: all}) // the limits of the whole file
}

// eachEntry calls f for each entry of a mapping whose keys the user chooses. The mapping may be absent.
func eachEntry(node *yaml.Node, what string, f func(key, value *yaml.Node) error) error {
	node = dealias(node)
	if node.IsZero() || node.ShortTag() == "!!null" {
		return nil
	}
	if node.Kind != yaml.MappingNode {
		return fmt.Errorf(`line %d: %s must consist of "name: value" entries`, node.Line, what)
	}
	lines := map[string]int{}
	for entry := range slices.Chunk(node.Content, 2) {
		key := entry[0]
		if line, repeated := lines[key.Value]; repeated {
			return fmt.Errorf("line %d: %.64q is already declared in line %d", key.Line, key.Value, line)
		}
		lines[key.Value] = key.Line
		if err := f(key, dealias(entry[1])); err != nil {
			return err
		}
	}
	return nil
}

func dealias(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

func parseTemplate(name, node *yaml.Node) (*template, error) {
	var fields struct {
		Params     yaml.Node   `yaml:"params"`
		Locks      []yaml.Node `yaml:"locks"`
		Statements []yaml.Node `yaml:"statements"`
	}
	if err := yamlfile.Decode(node, &fields); err != nil {
		return nil, err
	}
	t := &template{Declaration: wire.Declaration{Params: map[string]string{}}}
	err := eachEntry(&fields.Params, "params", func(key, value *yaml.Node) error {
		if _, ok := declare.ParseType(value.Value); !ok {
			return fmt.Errorf("line %d: the type of %.64q must be integer, number, string, uuid, boolean or json, or a list such as \"integer[]\"", key.Line, key.Value)
		}
		t.Params[key.Value] = value.Value
		return nil
	})
	if err != nil {
		return nil, err
	}
	for i := range fields.Locks {
		lock, err := parseLock(dealias(&fields.Locks[i]))
		if err != nil {
			return nil, err
		}
		t.Locks = append(t.Locks, lock)
	}
	if err := declare.Check(wire.Declarations{Operations: map[string]wire.Declaration{name.Value: t.Declaration}}); err != nil {
		return nil, fmt.Errorf("line %d: %w", name.Line, err)
	}
	var op Operation
	for i := range fields.Statements {
		s, err := t.parseStatement(&fields.Statements[i])
		if err != nil {
			return nil, err
		}
		t.statements, op.Statements = append(t.statements, s), append(op.Statements, s.Statement)
	}
	if err := op.checkLimits(); err != nil {
		return nil, fmt.Errorf("line %d: operation %s: %w", name.Line, name.Value, err)
	}
	return t, nil
}

// parseLock reads a lock template: a key alone, which is locked exclusively, or a key and a mode.
func parseLock(node *yaml.Node) (wire.DeclaredLock, error) {
	var fields struct {
		Key  string `yaml:"key"`
		Mode string `yaml:"mode"`
	}
	if node.Kind == yaml.ScalarNode {
		fields.Key = node.Value
	} else if err := yamlfile.Decode(node, &fields); err != nil {
		return wire.DeclaredLock{}, err
	}
	switch strings.ToLower(fields.Mode) {
	case "", "exclusive":
		return wire.DeclaredLock{Key: fields.Key, Mode: wire.Exclusive}, nil
	case "shared":
		return wire.DeclaredLock{Key: fields.Key, Mode: wire.Shared}, nil
	}
	return wire.DeclaredLock{}, fmt.Errorf("line %d: the mode of a lock must be exclusive or shared", node.Line)
}

func (t *template) parseStatement(node *yaml.Node) (templateStatement, error) {
	var fields struct {
		SQL    string   `yaml:"sql"`
		Args   []string `yaml:"args"`
		Expect *struct {
			Rows string `yaml:"rows"`
		} `yaml:"expect"`
	}
	if err := yamlfile.Decode(node, &fields); err != nil {
		return templateStatement{}, err
	}
	s := templateStatement{Statement: Statement{SQL: fields.SQL}, params: fields.Args, line: node.Line}
	for _, name := range fields.Args {
		kind, declared := declare.ParseType(t.Params[name])
		if !declared {
			return s, fmt.Errorf("line %d: args names %.64q, which is not among the operation's params%s; write constants in the SQL", node.Line, name, didYouMean(name, t.Params))
		}
		s.Args, s.Lists = append(s.Args, json.RawMessage("null")), append(s.Lists, kind.List)
	}
	if fields.Expect != nil {
		rows, err := strconv.ParseInt(fields.Expect.Rows, 10, 64)
		if err != nil || rows < 0 {
			return s, fmt.Errorf("line %d: expect must set rows to a number, 0 or more", node.Line)
		}
		s.Expect = &Expectation{Rows: &rows}
	}
	return s, nil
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
	for _, param := range slices.Sorted(maps.Keys(t.Params)) {
		raw, given := payload[param]
		if !given {
			return nil, fmt.Errorf("%s: parameter %q is missing", name, param)
		}
		kind, _ := declare.ParseType(t.Params[param]) // parseTemplate has checked it
		value, err := kind.Canonical(raw)
		if err != nil {
			return nil, fmt.Errorf("%s: parameter %q %w", name, param, err)
		}
		if kind.Name == "json" && !kind.List { // as text, so that a JSON string keeps its quotes
			value = Quote(string(value))
		}
		values[param] = value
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

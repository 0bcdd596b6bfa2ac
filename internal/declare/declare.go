// Package declare derives the locks of a request from the operations that its service has declared.
//
//	{"params":{"account":"integer"}, "locks":[{"key":"account/{account}"}]}     declared once
//	{"op":"debit","account":"01","amount":30}                                   a payload
//	account/1, account/01                                                       its locks
//
// Locking too much is safe, and locking too little is not. So all values that a database may treat as equal
// give a common key (value.go, fold.go), and the value as written is locked as well, for clients that name keys
// themselves. Rules combines the declarations of several versions of a service.
package declare

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Limits on one instance's declarations.
const (
	MaxOperations = 256
	MaxParams     = 64 // of one operation
	MaxTemplates  = 32 // of one operation
	MaxBytes      = 64 << 10

	maxNameBytes = 63
)

// Set is the compiled form of one instance's declarations. It is immutable.
type Set struct {
	operations, actions map[string]*declaration
}

type declaration struct {
	source    wire.Declaration
	params    []param // sorted by name
	locked    []bool  // for each parameter, whether a template uses it
	templates []template
}

type param struct {
	name string
	Type
}

// Check reports the first error in a service's new declarations. Unlike Compile, which must accept what earlier
// releases have stored, it also rejects templates that cannot be what their author meant.
func Check(d wire.Declarations) error {
	_, err := compileSet(d, checkIntent)
	return err
}

// Compile validates declarations and prepares them for use.
func Compile(d wire.Declarations) (*Set, error) {
	return compileSet(d, func(string) error { return nil })
}

func compileSet(d wire.Declarations, checkKey func(string) error) (*Set, error) {
	if len(d.Operations) > MaxOperations {
		return nil, reason.New(reason.InvalidService, "divide them among several services",
			"%d operations; at most %d are allowed", len(d.Operations), MaxOperations).Exceeds("operations", MaxOperations)
	}
	s, bytes := &Set{operations: map[string]*declaration{}, actions: map[string]*declaration{}}, 0
	for _, group := range []struct {
		field string
		from  map[string]wire.Declaration
		to    map[string]*declaration
	}{{"operations", d.Operations, s.operations}, {"actions", d.Actions, s.actions}} {
		for _, name := range slices.Sorted(maps.Keys(group.from)) {
			if !isName(name, "._-:") {
				return nil, invalid(group.field, "1 to 63 characters: letters, digits, '.', '_', '-' and ':'", "%.80q is not a valid name", name)
			}
			compiled, err := compile(group.from[name], group.field+"."+name, group.field == "operations", checkKey)
			if err != nil {
				return nil, err
			}
			group.to[name], bytes = compiled, bytes+len(name)+compiled.size()
		}
	}
	if bytes > MaxBytes {
		return nil, reason.New(reason.InvalidService, "divide them among several services",
			"the declarations have %d bytes; at most %d are allowed", bytes, MaxBytes).Exceeds("operations", MaxBytes)
	}
	return s, nil
}

func compile(d wire.Declaration, at string, isOperation bool, checkKey func(string) error) (*declaration, error) {
	switch {
	case len(d.Params) > MaxParams:
		return nil, reason.New(reason.InvalidService, "declare only the parameters that must be checked",
			"%d parameters; at most %d are allowed", len(d.Params), MaxParams).Exceeds(at+".params", MaxParams)
	case len(d.Locks) > MaxTemplates:
		return nil, reason.New(reason.InvalidService, "lock parent keys, which cover all keys below them",
			"%d locks; at most %d are allowed", len(d.Locks), MaxTemplates).Exceeds(at+".locks", MaxTemplates)
	}
	c, folded := &declaration{source: d}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(d.Params)) {
		t, ok := ParseType(d.Params[name])
		switch other, repeated := folded[foldName(name)]; {
		case !isName(name, "_-"):
			return nil, invalid(at+".params", "1 to 63 characters: letters, digits, '_' and '-'", "%.80q is not a valid parameter name", name)
		case isOperation && foldName(name) == opField:
			return nil, invalid(at+".params."+name, "choose another name", `"op" names the operation, and cannot be a parameter`)
		case repeated:
			return nil, invalid(at+".params."+name, "rename one of them", "it differs from %q only in letter case", other)
		case !ok:
			return nil, invalid(at+".params."+name,
				"use integer, number, string, uuid, boolean or json, with [] after it for a list, and then ? if it is optional",
				"%.40q is not a type", d.Params[name])
		}
		c.params, folded[foldName(name)] = append(c.params, param{name, t}), name
	}
	c.locked = make([]bool, len(c.params))
	for i, l := range d.Locks {
		if l.Mode == wire.Commute && !isOperation {
			return nil, invalid(fmt.Sprintf("%s.locks[%d].mode", at, i), `use "exclusive", or make it an operation that reserves`,
				`an action cannot have the mode "commute": another transaction could spend its effect before the undo`)
		}
		t, err := parseTemplate(l, c.params)
		if err == nil {
			err = checkKey(l.Key)
		}
		if err != nil {
			return nil, invalid(fmt.Sprintf("%s.locks[%d].key", at, i),
				"write a lock key with {parameter} where a value goes, such as account/{id}", "%.300q: %v", l.Key, err)
		}
		for _, p := range slices.Concat(t.segments...) {
			if p.param >= 0 {
				c.locked[p.param] = true
			}
		}
		c.templates = append(c.templates, t)
	}
	return c, nil
}

func invalid(field, hint, format string, args ...any) error {
	return reason.InField(reason.New(reason.InvalidService, hint, format, args...), field)
}

func isName(name, punctuation string) bool {
	return name != "" && len(name) <= maxNameBytes && !strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(punctuation, r)
	})
}

func (d *declaration) size() (bytes int) {
	for name, t := range d.source.Params { // order does not matter: they are summed
		bytes += len(name) + len(t)
	}
	for _, l := range d.source.Locks {
		bytes += len(l.Key)
	}
	return bytes
}

func (d *declaration) equal(o *declaration) bool {
	return slices.Equal(d.params, o.params) && slices.Equal(d.source.Locks, o.source.Locks)
}

// group returns the set's actions, or else its operations.
func (s *Set) group(actions bool) map[string]*declaration {
	if actions {
		return s.actions
	}
	return s.operations
}

// within reports whether o declares everything that s does, in the same way.
func (s *Set) within(o *Set) bool {
	for _, actions := range [...]bool{false, true} {
		for name, d := range s.group(actions) { // order does not matter: all must match
			if other := o.group(actions)[name]; other == nil || !d.equal(other) {
				return false
			}
		}
	}
	return true
}

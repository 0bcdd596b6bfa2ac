package sqlagent

import (
	"bytes"
	"math"
	"strconv"
	"strings"
	"sync"

	"github.com/assent-tx/assent/participant"
)

// provenValues remembers the arguments with which an operation's confirm and cancel have passed a rehearsal, so that
// most branches need none. A type that accepts two numbers accepts those between them, and one that accepts a UUID
// accepts all. Nothing like that holds for text, JSON and lists.
type provenValues struct {
	mu     sync.Mutex
	ranges map[valueClass]valueRange
}

// valueClass is the values of an argument that differ only in their magnitude. Without a param, it stands for the
// statements themselves.
type valueClass struct {
	phase       participant.Phase
	param, form string
}

type valueRange struct{ lowest, highest float64 }

// maxExactDigits is how many decimal digits a float64 always tells apart.
const maxExactDigits = 15

// classify returns the form and the magnitude of an argument. The form is empty if the value proves nothing about others.
func (in invocation) classify(param string) (form string, magnitude float64) {
	value := in.args[param]
	switch value[0] {
	case 'n', 't', 'f':
		return string(value), 0
	case '"':
		if param == transactionArgument || strings.HasPrefix(in.Params[param], "uuid") {
			return "uuid", 0
		}
		return "", 0
	}
	magnitude, err := strconv.ParseFloat(string(value), 64)
	switch {
	case err != nil, len(value) > maxExactDigits:
		return "", 0
	case bytes.ContainsAny(value, ".eE"):
		return "fraction", magnitude
	}
	return "integer", magnitude
}

// isProven reports whether the statements of a decision are known to accept the operation's arguments.
func (in invocation) isProven(phase participant.Phase) bool {
	statements, _ := in.definition.ending(phase)
	proven := &in.definition.proven
	proven.mu.Lock()
	defer proven.mu.Unlock()
	for _, s := range statements {
		for _, param := range s.Params {
			form, magnitude := in.classify(param)
			if form == "" || !proven.includes(valueClass{phase, param, form}, magnitude) {
				return false
			}
		}
	}
	return len(statements) == 0 || proven.includes(valueClass{phase: phase}, 0)
}

// markProven records that the rehearsals of the given decisions have passed.
func (p plan) markProven(rehearsed []participant.Phase) {
	for _, phase := range rehearsed {
		for _, in := range p {
			in.markProven(phase)
		}
	}
}

func (in invocation) markProven(phase participant.Phase) {
	statements, _ := in.definition.ending(phase)
	proven := &in.definition.proven
	proven.mu.Lock()
	defer proven.mu.Unlock()
	proven.add(valueClass{phase: phase}, 0)
	for _, s := range statements {
		for _, param := range s.Params {
			form, magnitude := in.classify(param)
			proven.add(valueClass{phase, param, form}, magnitude)
		}
	}
}

func (v *provenValues) includes(class valueClass, magnitude float64) bool {
	r, known := v.ranges[class]
	return known && r.lowest <= magnitude && magnitude <= r.highest
}

func (v *provenValues) add(class valueClass, magnitude float64) {
	if v.ranges == nil {
		v.ranges = map[valueClass]valueRange{}
	}
	r, known := v.ranges[class]
	if !known {
		r = valueRange{math.Inf(1), math.Inf(-1)}
	}
	v.ranges[class] = valueRange{min(r.lowest, magnitude), max(r.highest, magnitude)}
}

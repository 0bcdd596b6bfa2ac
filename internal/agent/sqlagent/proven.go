package sqlagent

import (
	"bytes"
	"hash/maphash"
	"math"
	"regexp"
	"slices"
	"strconv"
	"sync"

	"github.com/assent-tx/assent/participant"
)

// provenValues remembers the arguments with which an operation's confirm and cancel have passed a rehearsal, so that
// most branches need none. A type that accepts a UUID accepts all. Other text, JSON and lists are always rehearsed.
//
// A value that reserve takes too has been checked there, and only has to fit its type. A type that accepts two numbers
// accepts those between them. The other values of a phase must have passed exactly, and together.
type provenValues struct {
	mu     sync.Mutex
	ranges map[valueClass]valueRange
	exact  map[uint64]struct{} // see exactValues
}

// maxExactValues bounds provenValues.exact, which starts over when it is full.
const maxExactValues = 1 << 14

var (
	exactSeed  = maphash.MakeSeed()
	quotedUUID = regexp.MustCompile(`^"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"$`)
)

// exactValues returns a hash of the phase and of its arguments that reserve does not take, apart from UUIDs.
func (in invocation) exactValues(phase participant.Phase) uint64 {
	statements, key := in.definition.ending(phase)
	text := append(make([]byte, 0, 64), key...)
	for _, s := range statements {
		for _, param := range s.Params {
			inReserve := slices.ContainsFunc(in.statements, func(r templateStatement) bool { return slices.Contains(r.Params, param) })
			if !inReserve && !quotedUUID.Match(in.args[param]) {
				text = append(append(text, ','), in.args[param]...)
			}
		}
	}
	return maphash.Bytes(exactSeed, text)
}

// valueClass is the values of an argument that differ only in their magnitude.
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
		if quotedUUID.Match(value) {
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
	_, passed := proven.exact[in.exactValues(phase)]
	return passed || len(statements) == 0
}

// markProven records the rehearsals among the steps of a prepare that has succeeded. A statement that found no row may
// not have converted its arguments.
func (p plan) markProven(steps []Step, results []Result) {
	for i, step := range steps {
		if step.proves != "" && !results[i].missed {
			p[step.Index].markProven(step.proves)
		}
	}
}

func (in invocation) markProven(phase participant.Phase) {
	statements, _ := in.definition.ending(phase)
	proven := &in.definition.proven
	proven.mu.Lock()
	defer proven.mu.Unlock()
	if proven.exact == nil || len(proven.exact) >= maxExactValues {
		proven.exact = map[uint64]struct{}{}
	}
	proven.exact[in.exactValues(phase)] = struct{}{}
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

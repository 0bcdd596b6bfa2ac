package sqlagent

import (
	"bytes"
	"errors"
	"hash/maphash"
	"math"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/assent-tx/assent/participant"
)

// provenValues remembers the arguments with which an operation's confirm and cancel have passed a rehearsal, so that
// most branches need no rehearsal. A type that accepts one UUID accepts every UUID. Other text, JSON and lists prove
// nothing about later values.
//
// A type that accepts two numbers accepts all numbers between them, but a constraint may not. So a range of proven
// values is enough only for a number that is compared or added, rather than stored directly. The other arguments of a
// phase must have passed with exactly the same values, in the same rehearsal.
//
// A proof holds only until the database changes, as when a privilege is revoked. See distrust.
type provenValues struct {
	required map[participant.Phase][]requirement // immutable

	mu       sync.Mutex
	ranges   map[valueClass]valueRange
	exact    map[uint64]struct{} // see exactValues
	failedAt time.Time           // see distrust
}

// distrustFor exceeds the coordinator's usual backoff, so the distrust lasts while the coordinator retries a
// stuck reservation.
const distrustFor = time.Minute

// distrust forgets all proofs, because a confirm or cancel has failed for a lasting cause. It also accepts no new proof for
// a while. The cause may affect only some rows, and a rehearsal on another row would let the next payer get stuck too.
func (v *provenValues) distrust() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.ranges, v.exact, v.failedAt = nil, nil, time.Now()
}

// distrust discards an operation's proofs, so that it is rehearsed again. It finds the operation by name, because a
// stuck reservation may belong to an earlier version.
func (c *Catalog) distrust(operation string) {
	if c == nil {
		return
	}
	v := c.versions.Load()
	for _, t := range []*template{v.current[operation], v.previous[operation]} {
		if t.reserves() {
			t.definition.proven.distrust()
		}
	}
}

// showsInRehearsal reports whether a decision has failed because the server rejects its statements. Deadlocks, timeouts
// and lost connections are temporary. An unmet expectation may last, but a rehearsal of values ignores expectations.
func showsInRehearsal(err error) bool {
	no, isVote := errors.AsType[*voteError](err)
	return isVote && no.class == ClassStatement
}

// requirement is an argument that must have passed a rehearsal.
type requirement struct {
	param string
	exact bool // the value itself must have passed, not just a lower and a higher one
}

// setRequirements analyzes the statements of an operation that reserves.
func (t *template) setRequirements(dialect Dialect) {
	d := t.definition
	d.proven.required = map[participant.Phase][]requirement{
		participant.PhaseCommit:   dialect.requirements(t.statements, d.Confirm),
		participant.PhaseRollback: dialect.requirements(t.statements, d.Cancel),
	}
}

// maxExactValues bounds provenValues.exact, which starts over when it is full.
const maxExactValues = 1 << 14

var (
	exactSeed  = maphash.MakeSeed()
	quotedUUID = regexp.MustCompile(`^"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"$`)
)

// exactValues returns a hash of the phase and of the arguments whose exact values must have passed a rehearsal.
func (in invocation) exactValues(phase participant.Phase) uint64 {
	text := append(make([]byte, 0, 64), phase...)
	for _, r := range in.definition.proven.required[phase] {
		text = append(text, ',')
		if r.exact && !quotedUUID.Match(in.args[r.param]) {
			text = append(text, in.args[r.param]...)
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
	for _, r := range proven.required[phase] {
		form, magnitude := in.classify(r.param)
		if form == "" || !proven.includes(valueClass{phase, r.param, form}, magnitude) {
			return false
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
	proven := &in.definition.proven
	proven.mu.Lock()
	defer proven.mu.Unlock()
	if time.Since(proven.failedAt) < distrustFor {
		return
	}
	if proven.exact == nil || len(proven.exact) >= maxExactValues {
		proven.exact = map[uint64]struct{}{}
	}
	for _, r := range proven.required[phase] {
		form, magnitude := in.classify(r.param)
		if form == "" { // such values are never looked up, and would displace the others
			return
		}
		proven.add(valueClass{phase, r.param, form}, magnitude)
	}
	proven.exact[in.exactValues(phase)] = struct{}{}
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

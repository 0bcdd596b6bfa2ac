package change

import (
	"slices"
	"strings"
)

// Mergeable is a take or give in a form that serves many calls with one statement for each phase. Calls for one row add
// their amounts up. A total that passes the tests proves that each of its parts would, in any order.
type Mergeable struct {
	Key      []string // the parameters that identify a row
	Amount   string   // a parameter, or empty
	Constant string   // the amount, unless it is a parameter

	Reserve, Confirm, Cancel *MergedStatement // nil if the phase does nothing
}

// MergedStatement changes or tests a list of rows, and skips those that would refuse their amounts.
type MergedStatement struct {
	// On PostgreSQL, SQL takes an array for each column of the key, and then an array of the amounts if HasAmounts is
	// set. It returns the position of each row that it has not skipped, counted from 1. For MySQL, see Expand.
	SQL        string
	HasAmounts bool
	Writes     bool
	Types      string // like Derived.ArgumentTypes

	key  []string // the quoted columns
	test string   // on MySQL, the query for the positions
}

// Equal reports whether one statement can stand for the other. It also compares the keys, because on MySQL the SQL does
// not name the key.
func (s *MergedStatement) Equal(other *MergedStatement) bool {
	return s == other || s.SQL == other.SQL && s.Types == other.Types && slices.Equal(s.key, other.key)
}

// mergeableOptions has the options of a change that merged statements support. Each function reports whether a change uses
// the option in a supported form. Any other option prevents merging, so that a new option cannot be silently ignored.
var mergeableOptions = map[string]func(*change) bool{
	"amount": always, "max_amount": always, "min": always, "touch": always,
	"by": func(ch *change) bool { return !slices.ContainsFunc(ch.key, func(f field) bool { return f.Binary }) },
	"if": func(ch *change) bool {
		return !slices.ContainsFunc(ch.conditions, func(t test) bool { return !t.isOneConstant() })
	},
	// A version must rise once for each call.
	"version": func(ch *change) bool { return ch.version == nil },
	// The file may acknowledge a trigger that does not exist yet, but is about to be created.
	"acknowledge": func(ch *change) bool { return len(ch.acknowledged) == 0 },
}

func always(*change) bool { return true }

// mergeables returns a Mergeable for each change of an operation, or nil if any change cannot be merged. r
// must be complete.
func (r *reservation) mergeables(writers []*writer) (mergeables []Mergeable) {
	if slices.ContainsFunc(r.locks, func(l lock) bool { return l.mode != commute }) {
		// The order of the operation's changes may matter.
		return nil
	}
	for _, w := range writers {
		m, ok := w.mergeable()
		if !ok {
			return nil
		}
		mergeables = append(mergeables, m)
	}
	return mergeables
}

// mergeable renders a change's description for several calls. The writer must have the statements of a single call.
func (w *writer) mergeable() (m Mergeable, ok bool) {
	v, counts := w.verb.(counter)
	if !counts || !w.mayMerge() {
		return m, false
	}
	d := w.describe(v, w.mergedAmount())
	if len(w.reserve)+len(w.confirm)+len(w.cancel) != d.statements() {
		// Each call needs further statements, for example to store a fact.
		return m, false
	}
	m = Mergeable{Amount: w.amount.param, Constant: w.amount.text}
	for _, f := range w.key {
		m.Key = append(m.Key, f.param)
	}
	m.Reserve, m.Confirm, m.Cancel = w.mergedStatement(d.reserve), w.mergedStatement(d.confirm), w.mergedStatement(d.cancel)
	return m, true
}

func (w *writer) mayMerge() bool {
	for _, option := range w.given {
		if implements := mergeableOptions[option]; implements == nil || !implements(w.change) {
			return false
		}
	}
	waitsForMaintenance := w.table.Partitioned && w.locksAllPartitions
	return w.merges && !w.runsCode() && !waitsForMaintenance // a trigger must fire for each call
}

func (w *writer) mergedStatement(a action) *MergedStatement {
	if !a.writes() && len(a.conditions) == 0 {
		return nil
	}
	s := &MergedStatement{Writes: a.writes(), HasAmounts: a.hasAmount, Types: strings.Join(w.argumentTypes(w), ", ")}
	for _, f := range w.key {
		s.key = append(s.key, w.quote(f.Name))
	}
	w.merge(w, a, s)
	return s
}

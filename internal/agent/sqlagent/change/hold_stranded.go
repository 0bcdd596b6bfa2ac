package change

import (
	"cmp"
	"slices"
	"strings"
)

// The agent cannot tell which column stranded holds belong to. These methods say which operations of a file such
// holds may affect.

// Concerns reports whether stranded holds may belong to a column that the operation can hold.
func (f File) Concerns(op *Operation, e *StrandedError) bool {
	return slices.ContainsFunc(op.changes, func(d *declaration) bool { return d.canBeHeld() && f.mayBelong(e, d) })
}

// Endangers reports whether the operation must wait for stranded holds. A claim would not delete those holds, and a
// free would subtract their amounts. Once the holds were repaired, their expiry could then free what has been sold.
//
// hasSameKey already keeps a variant from using the hold of another row. So that risk makes a variant wait only if the
// renames are ambiguous.
func (f File) Endangers(op *Operation, e *StrandedError) bool {
	all := cmp.Or(op.base, op).changes // otherwise a client could make a hold that it cannot keep
	return slices.ContainsFunc(all, func(d *declaration) bool {
		return d.meetsHolds && f.mayBelong(e, d) || e.IsAmbiguous && op.IsVariant() && f.targetOf(d) == e.held.Target
	})
}

// mayBelong reports whether stranded holds may belong to the change's column. That is so if they name the column, or if
// the file makes holds on the column and it may have replaced the column that they name.
func (f File) mayBelong(e *StrandedError, d *declaration) bool {
	target, t, r := f.targetOf(d), f.Tables[d.table], e.recipe
	if target == "" || target == e.held.Target {
		return target != ""
	}
	mayHaveReplaced := t.Name == r.Table || strings.EqualFold(d.column, r.Column)
	if e.table != nil {
		column, err := e.table.column(r.Column)
		mayHaveReplaced = t.is(e.table) && (err != nil || t.target(column) == target)
	}
	return mayHaveReplaced && f.makesHolds(func(other *declaration) bool { return other.keyword == r.Verb && f.targetOf(other) == target })
}

// MakesHoldsOn reports whether the file makes holds on a column.
func (f File) MakesHoldsOn(target string) bool {
	return f.makesHolds(func(d *declaration) bool { return f.targetOf(d) == target })
}

func (f File) makesHolds(with func(*declaration) bool) bool {
	return slices.ContainsFunc(f.Operations, func(op *Operation) bool { return op.MakesHolds() && slices.ContainsFunc(op.changes, with) })
}

// targetOf returns "" if the change's column does not exist.
func (f File) targetOf(d *declaration) string {
	if t := f.Tables[d.table]; t != nil {
		if column, err := t.column(d.column); err == nil {
			return t.target(column)
		}
	}
	return ""
}

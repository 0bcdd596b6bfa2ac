package change

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// This file has what the verbs insert and append share.

// checkNewRow rejects values that the table would not accept.
func (ch *change) checkNewRow() error {
	for _, f := range ch.values {
		switch {
		case f.Generated:
			return fmt.Errorf("%s is generated: remove it from values or set", f.Name)
		case slices.Contains(ch.touch, f.Column):
			return fmt.Errorf("%s has a value, and is also in touch: remove one", f.Name)
		}
		if err := f.checkSet(); err != nil {
			return fmt.Errorf("set: %w", err)
		}
	}
	for i := range ch.table.Columns {
		if column := &ch.table.Columns[i]; !column.Nullable && ch.leavesNull(column) {
			return fmt.Errorf("%s is NOT NULL and has no default: add it to values or set, or to touch for the current time", column.Name)
		}
	}
	return nil
}

func (f field) checkSet() error {
	switch {
	case f.negated && !f.isExactNumber():
		return fmt.Errorf("%s has the type %s: negated needs an integer or decimal column", f.Name, f.Type)
	case !f.set, f.Kind == JSON && json.Valid([]byte(f.text)), f.Kind == Float && decimalNumber.MatchString(f.text):
		return nil
	case !f.isComparable():
		return fmt.Errorf("%.64q cannot be a constant for %s, of type %s: use {param: name}, or touch for the current time",
			f.text, f.Name, f.Type)
	}
	return f.admit(f.constant)
}

// fills reports whether an insert or append gives a column a value.
func (ch *change) fills(column *Column) bool {
	return slices.Contains(namesOf(ch.values), column.Name) || slices.Contains(ch.touch, column) || ch.startsVersion() && ch.version == column
}

// leavesNull reports whether a column of the new row is always NULL.
func (ch *change) leavesNull(column *Column) bool {
	if f := selectFields(ch.values, []string{column.Name}); f != nil {
		return f[0].operand == operand{}
	}
	return !ch.fills(column) && !column.HasDefault && !column.Generated
}

func (k Constraint) refersTo(t *Table) bool {
	return k.Kind == ForeignKey && k.Parent == TableName{t.Schema, t.Name}
}

// insertion returns the INSERT of a new row, and the statements that must precede it in the same phase. It adds the tests of the
// values to the reserve. The expressions in references replace the values of their columns.
func (w *writer) insertion(references map[string]string) (text string, before []statement) {
	var names, values []string
	for _, f := range w.values {
		names, values = append(names, w.quote(f.Name)), append(values, cmp.Or(references[f.Name], w.inserted(f)))
		w.requireNoOffset(f)
		w.requireUUID(f)
		w.requireBit(f)
	}
	for _, column := range w.touch { // set in the INSERT rather than by a later confirm, because it may be NOT NULL
		names, values = append(names, w.quote(column.Name)), append(values, w.now())
	}
	if w.startsVersion() {
		names, values = append(names, w.quote(w.version.Name)), append(values, "1")
	}
	text = "INSERT INTO " + w.qualified(w.table) + " (" + strings.Join(names, ", ") + ") VALUES (" + strings.Join(values, ", ") + ")"
	return text, w.lockParents()
}

// inserted returns the value of a column of the new row.
func (w *writer) inserted(f field) string {
	if slices.Contains(w.key, f) {
		return w.value(f.Column, f.operand)
	}
	return w.stored(f)
}

// requireNoOffset refuses a time whose offset from UTC the server would silently ignore.
func (w *writer) requireNoOffset(f field) {
	const pattern = "':[0-9.]+ *[+-][0:]*[1-9]'"
	if w.ignoresOffsets && f.param != "" && f.Kind == Timestamp && f.lacksZone() {
		text := w.selectIf("(" + w.matches(argument(f.param), pattern) + ") IS NOT TRUE")
		w.require(text, refusal{codeInvalid, f.param + " must have no offset from UTC, because its column has no time zone"})
	}
}

// insertableKeys lists the keys by which an insert could find its row, apart from those that the change leaves to the database.
func (ch *change) insertableKeys() string {
	return ch.table.listKeys(func(c *Column) bool {
		return !c.Nullable && c.isComparable() && !c.Generated && (!c.Fresh || ch.fills(c))
	})
}

package change

import (
	"maps"
	"slices"
	"strings"
)

// MySQL's boolean is a tinyint(1), which schemas also use for small numbers. The catalog cannot tell which is meant.

// mayBeFlag reports whether true and false are values of the column.
func (c *Column) mayBeFlag() bool { return c.Kind == Boolean || c.Kind == Integer && c.Bits == 8 }

// withSmallNumbers returns the tables, in which each tinyint(1) that the file treats as a number is an Integer.
func (f File) withSmallNumbers() map[TableName]*Table {
	tables := maps.Clone(f.Tables)
	for name, t := range f.Tables {
		if t != nil {
			tables[name] = t.withNumbers(func(column string) bool { return f.treatsAsNumber(t, column) })
		}
	}
	return tables
}

// withNumbers returns a copy of the table, in which each tinyint(1) that isNumber selects is an Integer.
func (t *Table) withNumbers(isNumber func(column string) bool) *Table {
	copied := *t
	copied.Columns = slices.Clone(t.Columns)
	for i, c := range t.Columns {
		if c.Kind == Boolean && c.Bits == 8 && isNumber(c.Name) {
			copied.Columns[i].Kind = Integer
		}
	}
	return &copied
}

func (f File) treatsAsNumber(t *Table, column string) bool {
	for _, op := range f.Operations {
		for _, d := range op.changes {
			if other := f.Tables[d.table]; other != nil && other.is(t) && d.treatsAsNumber(column) {
				return true
			}
		}
	}
	return false
}

func (d *declaration) treatsAsNumber(column string) bool {
	is := func(name string) bool { return strings.EqualFold(name, column) }
	isNumber := func(c constant) bool { return c.set && booleans[strings.ToLower(c.text)] == "" }
	comparesNumber := func(c condition) bool {
		return is(c.column) && slices.ContainsFunc(c.anyOf, func(a alternative) bool { return isNumber(a.constant) })
	}
	return is(d.column) && (d.counts() || isNumber(d.from) || isNumber(d.to.constant)) || slices.ContainsFunc(d.conditions, comparesNumber) ||
		slices.ContainsFunc(d.set, func(b binding) bool { return is(b.column) && isNumber(b.constant) })
}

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
		if t == nil {
			continue
		}
		copied := *t
		copied.Columns = slices.Clone(t.Columns)
		for i, c := range t.Columns {
			if c.Kind == Boolean && c.Bits == 8 && f.treatsAsNumber(t, c.Name) {
				copied.Columns[i].Kind = Integer
			}
		}
		tables[name] = &copied
	}
	return tables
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

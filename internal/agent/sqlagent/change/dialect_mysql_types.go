package change

import (
	"maps"
	"slices"
	"strings"
)

// This file handles the MySQL types that stand in for booleans and UUIDs. It tests a column's type rather than the
// dialect, because no other server has these types.
//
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

// A binary(16) is a UUID, and a bit(1) is a boolean. An earlier release passed strings to both types as raw bytes, so
// the values of a new row may still be such strings.

// takesBytes reports whether the column has one of the MySQL types to which an earlier release passed
// strings as raw bytes.
func (c *Column) takesBytes() bool { return c.Binary || c.isBit() }

func (c *Column) isBit() bool { return c.Kind == Boolean && c.Bits == 1 }

// stored is like Dialect.value, for a column of a new row. It also accepts a string as the raw bytes of a bit(1), or of
// a binary(16) if the string does not have the length of a UUID.
func (d Dialect) stored(f field) string {
	if !f.takesBytes() || f.param == "" {
		return d.value(f.Column, f.operand)
	}
	raw := argument(f.param)
	if f.isBit() { // the argument is JSON text, unless another column has narrowed its type
		return "CASE TRIM(LEADING X'00' FROM CAST(JSON_UNQUOTE(CONCAT(" + raw + ")) AS BINARY)) " +
			"WHEN 'true' THEN 1 WHEN '1' THEN 1 WHEN X'01' THEN 1 WHEN 'false' THEN 0 WHEN '0' THEN 0 WHEN '' THEN 0 END"
	}
	return "CASE WHEN " + hasUUIDLength(raw) + " THEN " + d.value(f.Column, f.operand) + " ELSE CAST(" + raw + " AS BINARY) END"
}

func hasUUIDLength(text string) string { return "LENGTH(" + text + ") IN (32, 36)" }

// requireUUID refuses a string of 32 or 36 characters that is not a UUID. Such a string would otherwise reach UNHEX, which would
// turn it into NULL, or pad it.
func (w *writer) requireUUID(f field) {
	if !f.Binary || f.param == "" || slices.Contains(w.key, f) { // the parameter of a key admits only UUIDs
		return
	}
	raw := argument(f.param)
	isUUID := "LENGTH(REPLACE(" + raw + ", '-', '')) = 32 AND " + w.value(f.Column, f.operand) + " IS NOT NULL"
	w.require(w.selectIf("("+hasUUIDLength(raw)+") IS NOT TRUE OR "+isUUID), refusal{codeInvalid, f.param + " is not a valid UUID"})
}

// requireBit refuses a value that Dialect.stored would turn into NULL.
func (w *writer) requireBit(f field) {
	if f.isBit() && f.param != "" && !slices.Contains(w.key, f) {
		w.require(w.selectIf(argument(f.param)+" IS NULL OR "+w.stored(f)+" IS NOT NULL"),
			refusal{codeInvalid, f.param + " must be true or false"})
	}
}

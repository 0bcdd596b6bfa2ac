package change

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"slices"
)

// change is a declaration whose names have been found in the catalog. Its fields hide those of the declaration.
type change struct {
	*declaration
	operation *Operation
	table     *Table

	column     *Column // nil for an insert
	key        []field
	values     []field
	minColumn  *Column
	conditions []test
	touch      []*Column
	version    *Column // may be nil

	bounds  []lowerBound // that the table's constraints put on column
	largest *big.Rat     // amount
}

// field is a column with the parameter that gives its value.
type field struct {
	*Column
	param string
}

// test demands that a column has a value.
type test struct {
	*Column
	value constant
}

func namesOf(fields []field) (names []string) {
	for _, f := range fields {
		names = append(names, f.Name)
	}
	return names
}

// selectFields returns the fields of the named columns in that order, or nil if one is missing.
func selectFields(fields []field, names []string) (selected []field) {
	for _, name := range names {
		i := slices.IndexFunc(fields, func(f field) bool { return f.Name == name })
		if i < 0 {
			return nil
		}
		selected = append(selected, fields[i])
	}
	return selected
}

func (c *compiler) resolve(op *Operation, d *declaration) (*change, error) {
	t, wasRead := c.Tables[d.table]
	switch {
	case !wasRead:
		return nil, ErrUnread
	case t == nil:
		return nil, fmt.Errorf("there is no table %.130q, or the agent's role cannot see it: check its name and letter case, "+
			"or put its schema before it", d.table)
	case t.Unusable != "":
		return nil, fmt.Errorf("table %s %s", d.table, t.Unusable)
	}
	var problem error // the first
	find := func(name string) *Column {
		column, err := t.column(name)
		problem = cmp.Or(problem, err)
		return column
	}
	bind := func(bindings []binding) (fields []field) {
		for _, b := range bindings {
			f := field{find(b.column), b.param}
			if slices.ContainsFunc(fields, func(other field) bool { return other.Column == f.Column }) {
				problem = cmp.Or(problem, fmt.Errorf("it lists the column %s twice: remove one", b.column))
			}
			fields = append(fields, f)
		}
		return fields
	}
	ch := &change{declaration: d, operation: op, table: t}
	if d.verb != insert {
		ch.column = find(d.column)
	}
	ch.key, ch.values = bind(d.by), bind(d.values)
	for _, name := range d.touch {
		if column := find(name); !slices.Contains(ch.touch, column) {
			ch.touch = append(ch.touch, column)
		}
	}
	if d.version != "" {
		ch.version = find(d.version)
	}
	if problem != nil {
		return nil, problem
	}
	return ch, cmp.Or(ch.checkKey(), ch.resolveMin(), ch.resolveConditions())
}

func (ch *change) checkKey() error {
	if ch.verb == insert {
		return nil
	}
	if names := namesOf(ch.key); !ch.table.hasKey(names) {
		advice := "add a primary key"
		if len(ch.table.Keys) > 0 {
			advice = "write by: " + ch.table.listKeys()
		}
		return fmt.Errorf("%s is not a unique key of %s: %s", listOf(names), ch.table.Name, advice)
	}
	for _, f := range ch.key {
		if !f.isComparable() {
			return fmt.Errorf("the key column %s has the type %s, whose values cannot be locked reliably: "+
				"use a key of integers, decimals, text, UUIDs or dates, or write the phases by hand", f.Name, f.Type)
		}
	}
	return nil
}

func (ch *change) resolveMin() (err error) {
	if ch.declaration.minColumn == "" {
		return nil
	}
	if ch.minColumn, err = ch.table.column(ch.declaration.minColumn); err != nil {
		return fmt.Errorf("min must be a number or a column of the same row, but %w", err)
	}
	if !ch.minColumn.isExactNumber() || ch.minColumn == ch.column {
		return errors.New("min must be a number, or another column of an integer or decimal type")
	}
	return nil
}

func (ch *change) resolveConditions() error {
	const forms = "write if: is_active for a boolean column, or if: {status: open} to compare a column with a value"
	for _, c := range ch.declaration.conditions {
		column, err := ch.table.column(c.column)
		switch {
		case err != nil:
			return fmt.Errorf("if takes no SQL, and %w: %s", err, forms)
		case c.bare && column.Kind != Boolean:
			return fmt.Errorf("if names %s, which has the type %s: %s", column.Name, column.Type, forms)
		}
		if err := column.admit(c.value); err != nil {
			return fmt.Errorf("if: %w", err)
		}
		ch.conditions = append(ch.conditions, test{column, c.value})
	}
	return nil
}

func (ch *change) counts() bool { return ch.verb == take || ch.verb == give }

// updates reports whether the change writes a row that exists.
func (ch *change) updates() bool { return ch.counts() || ch.verb == claim }

// tested returns the columns on which the change's vote depends, apart from its own.
func (ch *change) tested() (columns []*Column) {
	for _, t := range ch.conditions {
		columns = append(columns, t.Column)
	}
	if ch.minColumn != nil {
		columns = append(columns, ch.minColumn)
	}
	return columns
}

// touches reports whether the change's confirm sets a column to the current time.
func (ch *change) touches(column *Column) bool {
	return ch.verb != insert && slices.ContainsFunc(ch.touch, func(c *Column) bool { return c.Name == column.Name })
}

// raises reports whether a column is the version that the change raises.
func (ch *change) raises(column *Column) bool {
	return ch.updates() && ch.version != nil && ch.version.Name == column.Name
}

// writesLate reports whether the change's confirm writes a column.
func (ch *change) writesLate(column *Column) bool {
	return ch.verb == give && ch.moves(column) || ch.touches(column) || len(ch.touch) > 0 && ch.raises(column)
}

// moves reports whether the change writes a column in a way that can commute with other changes.
func (ch *change) moves(column *Column) bool {
	return ch.counts() && ch.column.Name == column.Name || ch.touches(column) || ch.raises(column)
}

package change

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"
)

// change is a declaration whose names have been found in the catalog. Its fields shadow the fields of the declaration.
type change struct {
	*declaration
	operation *Operation
	table     *Table

	column     *Column // nil for an insert or append
	key        []field // nil for an append
	values     []field // the columns of the options values and set
	minColumn  *Column
	maxColumn  *Column
	conditions []test
	touch      []*Column
	version    *Column // may be nil

	// The verb's check sets the remaining fields, apart from largest.
	effects []sideEffect // side effects other than triggers
	bounds  []bound      // the bounds that the table's constraints put on column
	caps    []*Column    // the columns on which the limit of a use depends
	numbers []*Column    // the number columns that the cancel of an insert compares
	largest *big.Rat     // the largest amount allowed

	parents  []parent // the locked rows to which an append refers
	isParent bool     // an append of the same operation refers to this change's row
}

// field is a column with its value.
type field struct {
	*Column
	operand
}

// isOptional reports whether a payload may omit the value, unless the column is a key.
func (f field) isOptional() bool { return f.param != "" && !f.negated && f.Nullable && !f.HasDefault }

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
	var problem error // the first problem found
	find := func(name string) *Column {
		column, err := t.column(name)
		problem = cmp.Or(problem, err)
		return column
	}
	bind := func(bindings []binding) (fields []field) {
		for _, b := range bindings {
			f := field{find(b.column), b.operand}
			if slices.ContainsFunc(fields, func(other field) bool { return other.Column == f.Column }) {
				problem = cmp.Or(problem, fmt.Errorf("it lists the column %s twice: remove one", b.column))
			}
			fields = append(fields, f)
		}
		return fields
	}
	ch := &change{declaration: d, operation: op, table: t}
	if !d.creates() {
		ch.column = find(d.column)
	}
	ch.key, ch.values = bind(d.by), bind(slices.Concat(d.values, d.set))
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
	return ch, cmp.Or(ch.checkKey(), ch.resolveLimits(), ch.resolveConditions())
}

func (ch *change) checkKey() error {
	if ch.creates() {
		return nil
	}
	if names := namesOf(ch.key); !ch.table.hasKey(names) {
		advice := "add a unique key of integers, text or UUIDs"
		if keys := ch.table.listKeys((*Column).isComparable); keys != "" {
			advice = "write by: " + keys
		}
		if slices.ContainsFunc(ch.table.Keys, func(key []string) bool { return containsAll(names, key) }) {
			advice += ", and test each other column with if: {column: {param: name}}"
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

func (ch *change) resolveLimits() (err error) {
	if name := ch.declaration.minColumn; name != "" {
		ch.minColumn, err = ch.limitColumn("min", name)
	} else if name := ch.declaration.maxColumn; name != "" { // no verb has both
		ch.maxColumn, err = ch.limitColumn("max", name)
	}
	return err
}

// limitColumn finds the column that the key min or max names.
func (ch *change) limitColumn(key, name string) (*Column, error) {
	column, err := ch.table.column(name)
	if err != nil {
		return nil, fmt.Errorf("%s must be a number or a column of the same row, but %w", key, err)
	}
	if !column.isExactNumber() || column == ch.column {
		return nil, fmt.Errorf("%s must be a number, or another column of an integer or decimal type", key)
	}
	return column, nil
}

// tested returns the columns on which the change's vote depends, apart from the column that it changes.
func (ch *change) tested() (columns []*Column) {
	for _, t := range ch.conditions {
		columns = append(columns, t.Column)
	}
	if ch.minColumn != nil {
		columns = append(columns, ch.minColumn)
	}
	return columns
}

// seen returns the columns in which the change must see all earlier changes.
func (ch *change) seen() []*Column {
	if ch.seesColumn {
		return append(ch.tested(), ch.column)
	}
	return ch.tested()
}

// touches reports whether the change's confirm sets a column to the current time.
func (ch *change) touches(column *Column) bool {
	return !ch.creates() && slices.ContainsFunc(ch.touch, func(c *Column) bool { return c.Name == column.Name })
}

// raises reports whether a column is the version that the change raises.
func (ch *change) raises(column *Column) bool {
	return ch.updates() && ch.version != nil && ch.version.Name == column.Name
}

// writesLate reports whether the change's confirm writes a column.
func (ch *change) writesLate(column *Column) bool {
	return (ch.writesAtConfirm || ch.isHeld()) && ch.moves(column) || ch.touches(column) || len(ch.touch) > 0 && ch.raises(column)
}

// moves reports whether the change writes a column in a way that can commute with other changes.
func (ch *change) moves(column *Column) bool {
	return ch.counts() && ch.column.Name == column.Name || ch.touches(column) || ch.raises(column)
}

package change

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// The keys that compare a column with the clock.
const (
	after  = "after"
	before = "before"
)

const maxAlternatives = 64 // of one condition

// condition demands that a column has one of some values, or none of them.
type condition struct {
	column   string
	anyOf    []alternative
	inverted bool
	bare     bool // the file names only the column, which must be true
}

// alternative is one way to meet a condition: a value, or else any time before or after now.
type alternative struct {
	operand
	side string // after, before or empty
}

// test is a condition whose column has been found.
type test struct {
	*Column
	condition
}

// parseConditions reads conditions, each of which is a boolean column or {column: value}.
func parseConditions(node *yaml.Node) ([]condition, error) {
	lists, err := parseList(node, func(item *yaml.Node) (list []condition, err error) {
		if item.Kind != yaml.MappingNode {
			column, err := parseColumn(item)
			isTrue := alternative{operand: operand{constant: constant{"true", true}}}
			return []condition{{column: column, anyOf: []alternative{isTrue}, bare: true}}, err
		}
		entries, err := yamlfile.Entries(item, "it")
		for _, e := range entries {
			c, err := parseCondition(e.Key, e.Value)
			if err != nil {
				return nil, err
			}
			list = append(list, c)
		}
		return list, err
	})
	return slices.Concat(lists...), err
}

func parseCondition(key, value *yaml.Node) (c condition, err error) {
	if name, inner := soleEntry(value); name == "not" {
		c.inverted, value = true, inner
	}
	if value.Kind == yaml.SequenceNode && (len(value.Content) == 0 || len(value.Content) > maxAlternatives) {
		return c, fmt.Errorf("the list in line %d must have 1 to %d values", value.Line, maxAlternatives)
	}
	var badColumn error
	c.column, badColumn = parseColumn(key)
	c.anyOf, err = parseList(value, parseAlternative)
	if c.inverted && slices.ContainsFunc(c.anyOf, func(a alternative) bool { return a.side != "" }) {
		err = errors.New("not cannot be combined with after or before: write the other one")
	}
	return c, cmp.Or(badColumn, err)
}

func parseAlternative(node *yaml.Node) (alternative, error) {
	switch name, value := soleEntry(node); {
	case (name == after || name == before) && value.Value == "now":
		return alternative{side: name}, nil
	case node.Kind == yaml.MappingNode && name != "param":
		return alternative{}, fmt.Errorf("the value in line %d must be a constant, a list, {param: name}, {not: value}, "+
			"{after: now} or {before: now}", node.Line)
	}
	value, err := parseNewValue(node)
	return alternative{operand: value}, err
}

func (ch *change) resolveConditions() error {
	const forms = "write if: is_active for a boolean column, or if: {status: open} to compare a column with a value"
	for _, c := range ch.declaration.conditions {
		column, err := ch.table.column(c.column)
		switch {
		case err != nil:
			return fmt.Errorf("if takes no SQL, and %w: %s", err, forms)
		case c.bare && !column.mayBeFlag():
			return fmt.Errorf("if names %s, which has the type %s: %s", column.Name, column.Type, forms)
		}
		for _, a := range c.anyOf {
			if err := a.fits(column); err != nil {
				return fmt.Errorf("if: %w", err)
			}
		}
		ch.conditions = append(ch.conditions, test{column, c})
	}
	return nil
}

func (a alternative) fits(c *Column) error {
	switch {
	case a.side != "" && c.Kind != Timestamp && c.Kind != Date:
		return fmt.Errorf("%s needs a timestamp or date column, but %s has the type %s", a.side, c.Name, c.Type)
	case a.param != "" && !c.isComparable():
		return c.incomparable()
	}
	return c.admit(a.constant)
}

// conditionFields returns the columns that the change compares with parameters.
func (ch *change) conditionFields() (fields []field) {
	for _, t := range ch.conditions {
		for _, a := range t.anyOf {
			if a.param != "" {
				fields = append(fields, field{t.Column, a.operand})
			}
		}
	}
	return fields
}

// conditionGuards returns a guard for each condition of the change.
func (w *writer) conditionGuards() (guards []guard) {
	for _, t := range w.conditions {
		guards = append(guards, guard{w.passes(t), refusal{codeCondition, "the condition on " + t.Name + " does not hold"}})
	}
	return guards
}

// passes returns a test as SQL.
func (d Dialect) passes(t test) string {
	terms := make([]string, len(t.anyOf))
	for i, a := range t.anyOf {
		terms[i] = d.equals(t.Column, a.operand)
		if a.side != "" {
			terms[i] = d.onSide(t.Column, a.side)
		}
	}
	text := strings.Join(terms, " OR ")
	switch {
	case t.inverted: // unlike NOT, IS NOT TRUE lets a NULL pass
		return "(" + text + ") IS NOT TRUE"
	case len(terms) > 1:
		return "(" + text + ")"
	}
	return text
}

// onSide compares a column with the clock. NULL means never. A date is a whole day, so today is on both sides.
func (d Dialect) onSide(c *Column, side string) string {
	name, now := d.quote(c.Name), " "+d.now()
	if c.Kind == Date {
		now = "= CURRENT_DATE"
	}
	if side == before {
		return name + " <" + now
	}
	return "(" + name + " IS NULL OR " + name + " >" + now + ")"
}

// isOneConstant reports whether the condition demands a single value that the file gives.
func (c condition) isOneConstant() bool {
	return !c.inverted && len(c.anyOf) == 1 && c.anyOf[0].param == "" && c.anyOf[0].side == ""
}

package change

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// By default, a counter refuses a NULL in its column or its min, and a NULL in its max is no limit. With nulls: zero, each counts as 0.

func parseNulls(node *yaml.Node) (zero bool, err error) {
	if node.Kind != yaml.ScalarNode || !strings.EqualFold(node.Value, "zero") {
		return false, errors.New("write nulls: zero to count NULL as 0, or remove the key")
	}
	return true, nil
}

// limitColumns returns the columns that the file relies on as limits: min, max, or else the columns of a CHECK that
// takes the place of max.
func (ch *change) limitColumns() (columns []*Column) {
	if column := cmp.Or(ch.minColumn, ch.maxColumn); column != nil {
		return []*Column{column}
	}
	for _, b := range ch.bounds {
		if column, err := ch.table.column(b.column); err == nil && ch.accepts("max") && ch.max == nil {
			columns = append(columns, column)
		}
	}
	return columns
}

// zeroes reports whether the change counts a NULL in a column as 0.
func (ch *change) zeroes(column *Column) bool {
	isSame := func(other *Column) bool { return other.Name == column.Name }
	return ch.nullsAreZero && column.Nullable && (isSame(ch.column) || slices.ContainsFunc(ch.limitColumns(), isSame))
}

// number returns the value of the counted column, or of a limit.
func (w *writer) number(column *Column) string {
	if w.zeroes(column) {
		return "COALESCE(" + w.quote(column.Name) + ", 0)"
	}
	return w.quote(column.Name)
}

// notNull returns a guard for each column in which a NULL must refuse the change. It skips nil columns.
func (w *writer) notNull(columns ...*Column) (guards []guard) {
	for _, column := range columns {
		if column != nil && column.Nullable && !w.zeroes(column) {
			guards = append(guards, guard{w.quote(column.Name) + " IS NOT NULL", refusal{codeNull, column.Name + " is NULL"}})
		}
	}
	return guards
}

// checkNulls rejects nulls: zero if a confirm or cancel could not replace a NULL with a number.
func (c *compiler) checkNulls(ch *change) error {
	if !ch.nullsAreZero {
		return nil
	}
	if k := c.passesOnlyNull(ch); k != nil {
		return fmt.Errorf("the %s %s passes a NULL in %s but perhaps not a small number, so adding to NULL could fail after the decision: "+
			"remove nulls", k.Kind, k.Name, ch.column.Name)
	}
	return nil
}

// passesOnlyNull returns a constraint that may reject the number with which a confirm or cancel replaces a NULL, or nil.
func (c *compiler) passesOnlyNull(ch *change) *Constraint {
	if !ch.needsRoom || !ch.column.Nullable {
		return nil
	}
	for _, k := range c.constraintsOn(ch.table, ch.column) {
		if _, ok := c.boundsOf(k, ch.column, towardZero); !ok || len(c.columnsOf(ch.table, k)) > 1 {
			return &k
		}
	}
	return nil
}

// nullAdvice says what a NULL will do to a counter, because the catalog does not say what the application means by it.
func (c *compiler) nullAdvice(ch *change) (advice []string) {
	if !ch.counts() || ch.nullsAreZero {
		return nil
	}
	remedy := "if NULL means 0, add nulls: zero"
	if c.passesOnlyNull(ch) != nil {
		remedy = "if that is wrong, give those rows a number"
	}
	for _, column := range append([]*Column{ch.column}, ch.limitColumns()...) {
		effect := "refuses the operation with " + codeNull
		if column != ch.column && ch.accepts("max") {
			effect = "means that there is no limit"
		}
		if column.Nullable {
			advice = append(advice, fmt.Sprintf("a NULL in %s %s: %s", column.Name, effect, remedy))
		}
	}
	return advice
}

package change

import (
	"fmt"
	"regexp"
	"slices"
)

// An ORM with optimistic locking writes a row back only if its version is still the one that it read. That protects a
// change only if every statement that writes the row raises the version, including a cancel.

// versionName matches the names that frameworks and their manuals give to a version column.
var versionName = regexp.MustCompile(
	`(?i)^_*(?:(?:lock|row|record|entity|obj|object|jpa|opt_?lock)_?)?version(?:_?(?:id|no|num|number))?$|^opt_?lock$`)

// checkVersion rejects a version that a confirm or cancel might be unable to raise.
func (c *compiler) checkVersion(ch *change) error {
	column := ch.version
	switch {
	case column == nil:
		return nil
	case column.Kind != Integer || column.Generated:
		return fmt.Errorf("version cannot raise %s, of type %s: name an integer column that is not generated, "+
			"and have the application lock by that column", column.Name, column.Type)
	case column == ch.column:
		return fmt.Errorf("%s is the column that it changes, so it cannot also be the version: name another", column.Name)
	case ch.creates():
		return nil
	}
	for _, k := range c.constraintsOn(ch.table, column) {
		if _, ok := c.boundsOf(k, column, upward); !ok {
			return fmt.Errorf("the %s %s uses %s, so raising it could fail after the decision: drop it, or %s", k.Kind, k.Name, column.Name, byHand)
		}
	}
	return nil
}

// likelyVersion returns the column that probably is the version of the change's row, or nil.
func (c *compiler) likelyVersion(ch *change) *Column {
	for _, other := range append([]*change{ch}, c.onTable(ch.table)...) {
		if other.version != nil {
			return other.version
		}
	}
	for i := range ch.table.Columns {
		column := &ch.table.Columns[i]
		inKey := slices.ContainsFunc(ch.table.Keys, func(key []string) bool { return slices.Contains(key, column.Name) })
		if column.Kind == Integer && !column.Generated && !inKey && versionName.MatchString(column.Name) {
			return column
		}
	}
	return nil
}

// versionAdvice returns a note if the change updates a row without raising its likely version, and otherwise "".
func (c *compiler) versionAdvice(ch *change) string {
	if !ch.updates() || ch.version != nil || ch.unversioned {
		return ""
	}
	column := c.likelyVersion(ch)
	if column == nil || column.Name == ch.column.Name {
		return ""
	}
	return fmt.Sprintf("if the application locks %s optimistically, a stale save can erase this change: "+
		"add version: %s, or else version: false", ch.table.Name, column.Name)
}

// raiseVersion returns the assignment of the version. NULL and the type's highest value become 1, so it cannot fail.
func (w *writer) raiseVersion() string {
	name := w.quote(w.version.Name)
	_, highest := w.version.limits()
	return name + " = CASE WHEN " + name + " < " + format(highest) + " THEN " + name + " + 1 ELSE 1 END"
}

// startsVersion reports whether the INSERT must set the version of a new row, because neither a default nor the file
// gives it a value.
func (ch *change) startsVersion() bool {
	return ch.version != nil && !ch.version.HasDefault && !slices.Contains(namesOf(ch.values), ch.version.Name)
}

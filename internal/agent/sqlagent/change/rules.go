package change

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

const byHand = "write the phases by hand"

// check rejects a change whose confirm or cancel could fail, or have the wrong effect.
func (c *compiler) check(ch *change) (err error) {
	switch ch.verb {
	case read:
		return c.checkOrder(ch)
	case take, give:
		err = c.checkCount(ch)
	case use:
		err = c.checkUse(ch)
	case appendRow:
		err = ch.checkAppend()
	case claim:
		err = c.checkClaim(ch)
	case insert:
		err = ch.checkInsert()
	}
	return cmp.Or(err, c.checkTouch(ch), c.checkVersion(ch), ch.checkUnverified(), c.checkSideEffects(ch), c.checkOrder(ch))
}

// constraintsOn returns the constraints that may use a column.
func (c *compiler) constraintsOn(t *Table, column *Column) []Constraint {
	return slices.DeleteFunc(slices.Clone(t.Constraints), func(k Constraint) bool { return !c.uses(t, k, column) })
}

func (c *compiler) uses(t *Table, k Constraint, column *Column) bool {
	if slices.Contains(k.Columns, column.Name) {
		return true
	}
	e := c.Dialect.tokenize(k.Expression)
	garbled := slices.ContainsFunc(e, func(name token) bool { // MySQL can print a name in the wrong character set
		_, err := t.column(name.text)
		return name.quote == '`' && err != nil
	})
	return k.Kind != Domain && (garbled || e.mentions(column.Name))
}

// columnsOf returns the columns that a constraint may use.
func (c *compiler) columnsOf(t *Table, k Constraint) (columns []*Column) {
	for i := range t.Columns {
		if c.uses(t, k, &t.Columns[i]) {
			columns = append(columns, &t.Columns[i])
		}
	}
	return columns
}

func (ch *change) checkAmountColumn() error {
	switch column := ch.column; {
	case !column.isExactNumber():
		return fmt.Errorf("%s has the type %s, in which adding an amount may not undo subtracting it: use an integer or decimal column",
			column.Name, column.Type)
	case column.Generated:
		return fmt.Errorf("%s is generated: name the column that it is computed from", column.Name)
	}
	return nil
}

func (c *compiler) checkCount(ch *change) error {
	if err := ch.checkAmountColumn(); err != nil {
		return err
	}
	column := ch.column
	for _, k := range c.constraintsOn(ch.table, column) {
		if k.Kind != Check && k.Kind != Domain {
			return fmt.Errorf("the %s %s uses %s, so adding to it could fail after the decision: drop it, or %s",
				k.Kind, k.Name, column.Name, byHand)
		}
		bounds, ok := c.boundsOf(k, column, upward)
		if !ok {
			return fmt.Errorf("the %s %s is not just a lower bound such as %s >= 0, so adding to %[3]s could fail after the decision: "+
				"write use to count up to a cap, or %s", k.Kind, k.Name, column.Name, byHand)
		}
		ch.bounds = append(ch.bounds, bounds...)
	}
	return nil
}

// boundsOf is expression.bounds for a constraint that uses a column.
func (c *compiler) boundsOf(k Constraint, column *Column, moves direction) (bounds []bound, ok bool) {
	e, name := c.Dialect.tokenize(k.Expression), column.Name
	if k.Kind == Domain {
		name = "VALUE"
	} else if k.Kind != Check || !e.mentions(name) {
		return nil, false
	}
	return e.bounds(name, moves)
}

func (c *compiler) checkClaim(ch *change) error {
	column := ch.column
	switch {
	case !column.isComparable():
		return fmt.Errorf("%s has the type %s, so a cancel could not tell whether the value is still its own: "+
			"claim a column of integers, decimals, text, UUIDs, booleans or dates", column.Name, column.Type)
	case column.Generated:
		return fmt.Errorf("%s is generated: name the column that it is computed from", column.Name)
	case !ch.from.set && !column.Nullable:
		return fmt.Errorf("%s is never NULL, so it could not be claimed: give the value of a free row, as in from: available", column.Name)
	case ch.to.param == "" && ch.to.constant == ch.from:
		return errors.New("from and to are the same, so it would claim nothing: change one")
	}
	if err := cmp.Or(column.admit(ch.from), column.admit(ch.to.constant)); err != nil {
		return err
	}
	for _, k := range c.constraintsOn(ch.table, column) {
		switch {
		case k.Kind == Domain, k.Kind == ForeignKey && !ch.from.set && len(k.Columns) == 1:
		case k.Kind == Check && len(c.columnsOf(ch.table, k)) == 1: // the old value has passed it
		default:
			return fmt.Errorf("the %s %s uses %s, so setting it back could fail: claim another column, insert a row instead, or %s",
				k.Kind, k.Name, column.Name, byHand)
		}
	}
	for _, other := range c.onTable(ch.table) {
		if other.moves(column) {
			return fmt.Errorf("%s in line %d also changes %s, which setting it back would overwrite: claim another column",
				other.operation.Name, other.line, column.Name)
		}
	}
	return nil
}

func (ch *change) checkInsert() error {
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

func (c *compiler) checkTouch(ch *change) error {
	for _, column := range ch.touch {
		if column.Kind != Timestamp && column.Kind != Date || column.Generated {
			return fmt.Errorf("touch cannot set %s, of type %s, to the current time: name a timestamp or date column that is not generated",
				column.Name, column.Type)
		}
		if on := c.constraintsOn(ch.table, column); len(on) > 0 && ch.updates() {
			return fmt.Errorf("the %s %s uses %s, so setting it could fail after the decision: remove it from touch, or %s",
				on[0].Kind, on[0].Name, column.Name, byHand)
		}
	}
	return nil
}

// checkUnverified rejects an update of a table with rows that no update may be able to change.
func (ch *change) checkUnverified() error {
	for _, k := range ch.table.Constraints {
		if k.Unverified && ch.updates() {
			return fmt.Errorf("the %s %s is NOT VALID, so updating an old row could fail after the decision: run VALIDATE CONSTRAINT",
				k.Kind, k.Name)
		}
	}
	return nil
}

// sideEffect is something beyond its row that a change can set off.
type sideEffect struct{ name, description string }

// triggers returns the triggers that the change's statements run.
func (ch *change) triggers() (effects []sideEffect) {
	harm := " also runs for work that is canceled, and could make a phase fail"
	if ch.verb == appendRow {
		harm = " could make the insert fail after the decision"
	}
	for _, t := range ch.table.Triggers {
		if ch.creates() && t.OnInsertOrDelete || ch.updates() && t.OnUpdate {
			effects = append(effects, sideEffect{t.Name, "the trigger " + t.Name + harm})
		}
	}
	return effects
}

func (ch *change) sideEffects() []sideEffect {
	effects := ch.triggers()
	for _, k := range ch.table.Constraints {
		if k.Kind == Reference && ch.verb == insert {
			effects = append(effects, sideEffect{k.Name, "a row that refers to the new one by the foreign key " + k.Name +
				" would block the cancel, or be changed by it"})
		}
	}
	return effects
}

func (c *compiler) checkSideEffects(ch *change) error {
	if ch.table.HidesTriggers {
		return fmt.Errorf("the agent's account cannot see whether %s has triggers: grant it TRIGGER on that table", ch.table.Name)
	}
	effects := ch.sideEffects()
	for _, k := range c.unlockedParents(ch) {
		effects = append(effects, sideEffect{k.Name, "the operation does not lock the row of " + k.Parent.Name + " to which the foreign key " +
			k.Name + " refers, so deleting that row would make the insert fail after the decision"})
	}
	var names []string
	var first string
	for _, effect := range effects {
		if !slices.Contains(names, effect.name) {
			names = append(names, effect.name)
		}
		if !slices.Contains(ch.acknowledged, effect.name) {
			first = cmp.Or(first, effect.description)
		}
	}
	if first == "" {
		return nil
	}
	return fmt.Errorf("%s: if that is harmless, add acknowledge: [%s] to the change; otherwise use an operation with statements",
		first, strings.Join(names, ", "))
}

// checkOrder rejects a change that depends on what an earlier one of its operation writes only in the confirm. The agent
// rehearses that case between operations, but not within one.
func (c *compiler) checkOrder(ch *change) error {
	needed := ch.tested()
	if ch.verb == read || ch.verb == use {
		needed = append(needed, ch.column)
	}
	for _, earlier := range c.onTable(ch.table) {
		if earlier == ch {
			break
		}
		for _, column := range needed {
			if earlier.operation == ch.operation && earlier.writesLate(column) {
				return fmt.Errorf("it would not see what the change in line %d writes to %s at the commit: put it before that change",
					earlier.line, column.Name)
			}
		}
	}
	return nil
}

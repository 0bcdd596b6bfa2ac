package change

import (
	"cmp"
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
	case claim:
		err = c.checkClaim(ch)
	case insert:
		err = ch.checkInsert()
	}
	return cmp.Or(err, c.checkTouch(ch), c.checkVersion(ch), ch.checkUnverified(), ch.checkSideEffects(), c.checkOrder(ch))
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

func (c *compiler) checkCount(ch *change) error {
	column := ch.column
	switch {
	case !column.isExactNumber():
		return fmt.Errorf("%s has the type %s, in which adding an amount may not undo subtracting it: use an integer or decimal column",
			column.Name, column.Type)
	case column.Generated:
		return fmt.Errorf("%s is generated: name the column that it is computed from", column.Name)
	}
	for _, k := range c.constraintsOn(ch.table, column) {
		if k.Kind != Check && k.Kind != Domain {
			return fmt.Errorf("the %s %s uses %s, so adding to it could fail after the decision: drop it, or %s", k.Kind, k.Name, column.Name, byHand)
		}
		bounds, ok := c.lowerBounds(k, column)
		if !ok {
			return fmt.Errorf("the %s %s is not just a lower bound such as %s >= 0, so adding to %[3]s could fail after the decision: "+
				"keep the room below a cap in a column of its own and take from that, or %s", k.Kind, k.Name, column.Name, byHand)
		}
		ch.bounds = append(ch.bounds, bounds...)
	}
	return nil
}

// lowerBounds is expression.lowerBounds for a constraint that uses a column.
func (c *compiler) lowerBounds(k Constraint, column *Column) (bounds []lowerBound, ok bool) {
	e, name := c.Dialect.tokenize(k.Expression), column.Name
	if k.Kind == Domain {
		name = "VALUE"
	} else if k.Kind != Check || !e.mentions(name) {
		return nil, false
	}
	return e.lowerBounds(name)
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
		case k.Kind == Check && !c.usesOthers(ch.table, k, column): // the old value has passed it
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

func (c *compiler) usesOthers(t *Table, k Constraint, column *Column) bool {
	return slices.ContainsFunc(t.Columns, func(other Column) bool { return other.Name != column.Name && c.uses(t, k, &other) })
}

func (ch *change) checkInsert() error {
	filled := namesOf(ch.values)
	for _, f := range ch.values {
		if f.Generated {
			return fmt.Errorf("%s is generated: remove it from values", f.Name)
		}
	}
	for _, column := range ch.touch {
		if slices.Contains(filled, column.Name) {
			return fmt.Errorf("%s is in both values and touch: remove one", column.Name)
		}
		filled = append(filled, column.Name)
	}
	if ch.startsVersion() {
		filled = append(filled, ch.version.Name)
	}
	for _, column := range ch.table.Columns {
		if !column.Nullable && !column.HasDefault && !column.Generated && !slices.Contains(filled, column.Name) {
			return fmt.Errorf("%s is NOT NULL and has no default: add it to values, or to touch for the current time", column.Name)
		}
	}
	return nil
}

func (c *compiler) checkTouch(ch *change) error {
	for _, column := range ch.touch {
		if column.Kind != Timestamp && column.Kind != Date || column.Generated {
			return fmt.Errorf("touch cannot set %s, of type %s, to the current time: name a timestamp or date column that is not generated",
				column.Name, column.Type)
		}
		if on := c.constraintsOn(ch.table, column); len(on) > 0 && ch.verb != insert {
			return fmt.Errorf("the %s %s uses %s, so setting it could fail after the decision: remove it from touch, or %s",
				on[0].Kind, on[0].Name, column.Name, byHand)
		}
	}
	return nil
}

// checkUnverified rejects an update of a table with rows that no update may be able to change.
func (ch *change) checkUnverified() error {
	for _, k := range ch.table.Constraints {
		if k.Unverified && ch.verb != insert {
			return fmt.Errorf("the %s %s is NOT VALID, so updating an old row could fail after the decision: run VALIDATE CONSTRAINT",
				k.Kind, k.Name)
		}
	}
	return nil
}

// sideEffect is something beyond its row that a change can set off.
type sideEffect struct{ name, description string }

func (ch *change) sideEffects() (effects []sideEffect) {
	if ch.verb == read {
		return nil
	}
	for _, t := range ch.table.Triggers {
		if ch.verb == insert && t.OnInsertOrDelete || ch.verb != insert && t.OnUpdate {
			effects = append(effects,
				sideEffect{t.Name, "the trigger " + t.Name + " also runs for work that is canceled, and could make a phase fail"})
		}
	}
	for _, k := range ch.table.Constraints {
		if k.Kind == Reference && ch.verb == insert {
			effects = append(effects, sideEffect{k.Name, "a row that refers to the new one by the foreign key " + k.Name +
				" would block the cancel, or be changed by it"})
		}
	}
	return effects
}

func (ch *change) checkSideEffects() error {
	if ch.table.HidesTriggers {
		return fmt.Errorf("the agent's account cannot see whether %s has triggers: grant it TRIGGER on that table", ch.table.Name)
	}
	var names []string
	var first string
	for _, effect := range ch.sideEffects() {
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
	if ch.verb == read {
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

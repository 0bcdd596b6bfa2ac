package change

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const byHand = "write the phases by hand"

// check rejects a change whose confirm or cancel could fail, or have the wrong effect. The rules in this file apply to all verbs.
func (c *compiler) check(ch *change) error {
	return cmp.Or(
		ch.verb.check(c, ch), c.checkNulls(ch), c.checkTouch(ch), c.checkVersion(ch), c.checkUnverified(ch), ch.checkSideEffects(),
		c.checkOrder(ch),
	)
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

// boundsOf calls expression.bounds for a constraint that uses a column.
func (c *compiler) boundsOf(k Constraint, column *Column, moves direction) (bounds []bound, ok bool) {
	e, name := c.Dialect.tokenize(k.Expression), column.Name
	if k.Kind == Domain {
		name = "VALUE"
	} else if k.Kind != Check || !e.mentions(name) {
		return nil, false
	}
	return e.bounds(name, moves)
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

// checkUnverified rejects an update of a column whose old values may violate a constraint.
func (c *compiler) checkUnverified(ch *change) error {
	written := append([]*Column{ch.column, ch.version}, ch.touch...)
	for _, k := range ch.table.Constraints {
		isUsed := func(column *Column) bool { return column != nil && c.uses(ch.table, k, column) }
		if k.Unverified && ch.updates() && slices.ContainsFunc(written, isUsed) {
			return fmt.Errorf("the %s %s is NOT VALID, so updating an old row could fail after the decision: run VALIDATE CONSTRAINT",
				k.Kind, k.Name)
		}
	}
	return nil
}

// confirmMayMeetInvalidRow reports whether the confirm is the first to update a row that may violate a NOT VALID check.
// An update tests all checks of its row, whichever columns it writes.
func (ch *change) confirmMayMeetInvalidRow() bool {
	return ch.updates() && (ch.writesAtConfirm || ch.operation.variant == releasing) &&
		slices.ContainsFunc(ch.table.Constraints, func(k Constraint) bool { return k.Unverified })
}

// migrationTrigger matches the triggers of pg_repack and pt-online-schema-change. They only repeat each write in a copy of the table.
var migrationTrigger = regexp.MustCompile(`^(?:repack_trigger|pt_osc_.+_(?:ins|upd|del))$`)

// sideEffect is an effect that a change can have outside its own row.
type sideEffect struct {
	name, description string
	mayRunCode        bool // it is a trigger, or can cascade to one
}

// triggers returns the triggers that the change's statements run.
func (ch *change) triggers() (effects []sideEffect) {
	harm := " also runs for work that is canceled, and could make a phase fail"
	if ch.creates() && ch.writesAtConfirm {
		harm = " could make the insert fail after the decision"
	}
	for _, t := range ch.table.Triggers {
		if ch.creates() && t.OnInsertOrDelete || ch.updates() && t.OnUpdate {
			effects = append(effects, sideEffect{t.Name, "the trigger " + t.Name + harm, true})
		}
	}
	return effects
}

// sideEffects returns the change's triggers, and the side effects that the verb's check has found.
func (ch *change) sideEffects() []sideEffect { return append(ch.triggers(), ch.effects...) }

// runsCode reports whether the change's statements may run code of the application.
func (ch *change) runsCode() bool {
	return slices.ContainsFunc(ch.sideEffects(), func(e sideEffect) bool { return e.mayRunCode })
}

// checkSideEffects rejects a change with a side effect that the file does not acknowledge.
func (ch *change) checkSideEffects() error {
	if ch.table.HidesTriggers && ch.writes() {
		return fmt.Errorf("the agent's account cannot see whether %s has triggers: grant it TRIGGER on that table", ch.table.Name)
	}
	var names []string
	var first string
	for _, effect := range ch.sideEffects() {
		if migrationTrigger.MatchString(effect.name) {
			continue
		}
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

// checkOrder rejects a change that depends on what an earlier change of the same operation writes only in the confirm.
// The agent rehearses that case between operations, but not within one.
func (c *compiler) checkOrder(ch *change) error {
	for _, earlier := range c.onTable(ch.table) {
		if earlier == ch {
			break
		}
		for _, column := range ch.seen() {
			if earlier.operation == ch.operation && earlier.writesLate(column) {
				return fmt.Errorf("it would not see what the change in line %d writes to %s at the commit: put it before that change",
					earlier.line, column.Name)
			}
		}
	}
	return nil
}

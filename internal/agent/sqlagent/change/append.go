package change

import (
	"fmt"
	"slices"
	"strings"
)

// An append inserts its row after the decision, when it is too late to refuse. So each thing that could fail the insert
// is excluded earlier:
//
//	a unique key                          the database must generate it
//	a partition                           there must be one for every value
//	a foreign key                         the operation locks the parent, or the reserve looks for it
//	a CHECK of numbers                    the reserve evaluates it
//	a constraint of constants only        the first confirm is rehearsed
//	any other value or constraint         every confirm is rehearsed

func (ch *change) checkAppend() error {
	if err := ch.checkInsert(); err != nil {
		return err
	}
	isFresh := func(name string) bool {
		column, err := ch.table.column(name)
		return err == nil && column.Fresh && !ch.fills(column)
	}
	for _, k := range ch.table.Constraints {
		if k.Kind == Unique && !slices.ContainsFunc(k.Columns, isFresh) {
			return fmt.Errorf("the database does not generate the values of the %s %s, so the row could be a duplicate after the decision: "+
				"use insert, or leave that key to a sequence or a random UUID", k.Kind, k.Name)
		}
	}
	if ch.table.MayLackPartition {
		return fmt.Errorf("%s may have no partition for the row after the decision: add a default partition, or use insert", ch.table.Name)
	}
	return nil
}

// fills reports whether an insert or append gives a column a value.
func (ch *change) fills(column *Column) bool {
	return slices.Contains(namesOf(ch.values), column.Name) || slices.Contains(ch.touch, column) || ch.startsVersion() && ch.version == column
}

// leavesNull reports whether a column of the new row is always NULL.
func (ch *change) leavesNull(column *Column) bool {
	if f := selectFields(ch.values, []string{column.Name}); f != nil {
		return f[0].operand == operand{}
	}
	return !ch.fills(column) && !column.HasDefault && !column.Generated
}

// parent is a row to which an append refers, and which another change of its operation locks.
type parent struct {
	*change
	reference Constraint
}

// lockOfParent returns the change that locks the row to which a foreign key of an append refers, or nil.
func (c *compiler) lockOfParent(ch *change, k Constraint) *change {
	child := selectFields(ch.values, k.Columns)
	for _, other := range c.changes {
		key := selectFields(other.key, k.ParentColumns)
		if other.operation == ch.operation && k.refersTo(other.table) && key != nil &&
			slices.EqualFunc(child, key, func(a, b field) bool { return a.operand == b.operand }) {
			return other
		}
	}
	return nil
}

func (k Constraint) refersTo(t *Table) bool {
	return k.Kind == ForeignKey && k.Parent == TableName{t.Schema, t.Name}
}

func (c *compiler) findParents(ch *change) error {
	for _, k := range ch.table.Constraints {
		if other := c.lockOfParent(ch, k); ch.verb == appendRow && other != nil {
			ch.parents, other.isParent = append(ch.parents, parent{other, k}), true
		}
	}
	return nil
}

// followParents makes an append refer to the rows that the reserve has found, because the application may change their
// keys before the confirm. It returns the values of the referring columns.
func (w *writer) followParents() map[string]string {
	values := map[string]string{}
	for _, p := range w.parents {
		other := &writer{Dialect: w.Dialect, change: p.change, found: p.primaryKey()}
		if !w.hasFacts || other.found == nil {
			continue
		}
		from := " FROM " + w.qualified(p.table) + other.whereLater()
		w.confirm = append(w.confirm, other.later("SELECT 1"+from)) // or a missing parent would become NULL
		for i, name := range p.reference.Columns {
			values[name] = "(SELECT " + w.quote(p.reference.ParentColumns[i]) + from + ")"
		}
	}
	return values
}

// unlockedParents returns the foreign keys of an append whose parents no other change of its operation locks.
func (c *compiler) unlockedParents(ch *change) (keys []Constraint) {
	for _, k := range ch.table.Constraints {
		if ch.verb != appendRow || k.Kind != ForeignKey || slices.ContainsFunc(c.columnsOf(ch.table, k), ch.leavesNull) {
			continue
		}
		if c.lockOfParent(ch, k) == nil {
			keys = append(keys, k)
		}
	}
	return keys
}

// append builds an append, and reports whether each of its confirms must be rehearsed.
func (c *compiler) append(w *writer, r *reservation) (rehearses bool) {
	rehearses = len(w.triggers()) > 0 || slices.ContainsFunc(w.values, func(f field) bool { return f.param != "" && !f.isBounded() })
	for _, k := range c.unlockedParents(w.change) {
		if child := selectFields(w.values, k.Columns); child != nil {
			w.requireParent(k, child)
		} else {
			rehearses = true
		}
	}
	for _, k := range w.table.Constraints {
		if k.Kind != Check && k.Kind != Domain && k.Kind != Generation {
			continue
		}
		var names []string
		for _, column := range c.columnsOf(w.table, k) {
			names = append(names, column.Name)
		}
		used := selectFields(w.values, names)
		varies := slices.ContainsFunc(w.values, func(f field) bool { return f.param != "" && slices.Contains(names, f.Name) })
		ofNumbers := used != nil && !slices.ContainsFunc(used, func(f field) bool { return !f.isExactNumber() })
		if varies && ofNumbers && k.Kind == Check && !w.table.Partitioned { // a partition's CHECK does not apply to every row
			w.requireCheck(k, used)
			continue
		}
		rehearses = rehearses || varies
		r.note("A rehearsal tests the %s %s: %s", k.Kind, k.Name, k.Expression) // so a migration starts the rehearsals over
	}
	if rehearses {
		r.note("Every confirm is rehearsed, because %s may reject its values.", w.table.Name)
	}
	references := w.followParents()
	w.confirm = append(w.confirm, w.statement(w.insertion(references), refusal{}))
	return rehearses
}

// isBounded reports whether the column accepts every value that its parameter does.
func (c *Column) isBounded() bool {
	return c.isExactNumber() || c.Kind == Boolean || c.Kind == UUID && !c.Binary
}

// requireParent refuses unless the row exists to which a foreign key will refer.
func (w *writer) requireParent(k Constraint, child []field) {
	var matches, exemptions []string
	for i, f := range child {
		value := w.stored(f)
		matches = append(matches, w.quote(k.ParentColumns[i])+" = "+value)
		if f.isOptional() {
			exemptions = append(exemptions, w.cast(value, f.Column)+" IS NULL OR ")
		}
	}
	parent := w.qualified(&Table{Schema: k.Parent.Schema, Name: k.Parent.Name})
	exists := "EXISTS (SELECT 1 FROM " + parent + " WHERE " + strings.Join(matches, " AND ") + ")"
	w.require(w.selectIf(strings.Join(exemptions, "")+exists), refusal{codeNotFound, "no such " + k.Parent.Name})
}

// requireCheck refuses unless the values pass a CHECK.
func (w *writer) requireCheck(k Constraint, used []field) {
	var row []string
	for _, f := range used {
		row = append(row, w.cast(w.stored(f), f.Column)+" AS "+w.quote(f.Name))
	}
	w.require("SELECT 1 FROM (SELECT "+strings.Join(row, ", ")+") AS "+w.quote(w.table.Name)+" WHERE ("+k.Expression+") IS NOT FALSE",
		refusal{codeInvalid, "the " + w.table.Name + " would violate " + k.Name})
}

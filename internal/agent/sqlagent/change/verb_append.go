package change

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// appendVerb inserts a row whose key the database generates. No other transaction can name that row, so only the confirm inserts it.
//
//	reserve   tests the values
//	confirm   inserts the row
//
// At the confirm, it is too late to refuse. So each thing that could fail the insert is excluded earlier:
//
//	a unique key                          the database must generate it, or it must stay NULL
//	a partition                           there must be one for every value
//	a foreign key                         the operation locks the parent, or the reserve looks for it
//	a CHECK of numbers                    the reserve evaluates it
//	a constraint of constants only        the first confirm is rehearsed
//	any other value or constraint         every confirm is rehearsed
type appendVerb struct{}

func (appendVerb) profile() profile {
	return profile{
		keyword: "append", options: []string{"values", "set", "touch", "version", "acknowledge"}, access: createsRow, writesAtConfirm: true,
	}
}

func (appendVerb) check(c *compiler, ch *change) error {
	for _, k := range ch.table.Constraints {
		if other := c.lockOfParent(ch, k); other != nil {
			ch.parents, other.isParent = append(ch.parents, parent{other, k}), true
		}
	}
	for _, k := range c.unlockedParents(ch) {
		harm := "the operation does not lock the row of " + k.Parent.Name + " to which the foreign key " + k.Name +
			" refers, so deleting that row would make the insert fail after the decision"
		ch.effects = append(ch.effects, sideEffect{name: k.Name, description: harm})
	}
	return cmp.Or(ch.checkNewRow(), ch.checkAppend())
}

// checkAppend rejects a table whose keys or partitions could fail the insert.
func (ch *change) checkAppend() error {
	alternative := byHand
	if keys := ch.insertableKeys(); keys != "" {
		alternative = "use insert with " + keys + " in values"
	}
	for _, k := range ch.table.Constraints {
		neverCollides := func(name string) bool {
			column, err := ch.table.column(name)
			return err == nil && (column.Fresh && !ch.fills(column) || !k.NullsCollide && ch.leavesNull(column))
		}
		if k.Kind == Unique && !slices.ContainsFunc(k.Columns, neverCollides) {
			return fmt.Errorf("the database does not generate the values of the %s %s, so the row could be a duplicate after the decision: "+
				"leave that key to a sequence or a random UUID, or %s", k.Kind, k.Name, alternative)
		}
	}
	if ch.table.MayLackPartition {
		return fmt.Errorf("%s may have no partition for the row after the decision: add a default partition, or %s", ch.table.Name, alternative)
	}
	return nil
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

// followParents makes an append refer to the rows that the reserve has found, because the application may change their
// keys before the confirm. It returns the values of the referring columns.
func (w *writer) followParents() map[string]string {
	values := map[string]string{}
	for _, p := range w.parents {
		other := &writer{Dialect: w.Dialect, change: p.change, found: p.primaryKey()}
		if !w.file.HasFacts || other.found == nil {
			continue
		}
		from := " FROM " + w.qualified(p.table) + other.whereLater()
		w.confirm = append(w.confirm, other.later("SELECT 1"+from)) // otherwise a missing parent would become NULL
		for i, name := range p.reference.Columns {
			values[name] = "(SELECT " + w.quote(p.reference.ParentColumns[i]) + from + ")"
		}
	}
	return values
}

// unlockedParents returns the foreign keys of an append whose parents no other change of its operation locks.
func (c *compiler) unlockedParents(ch *change) (keys []Constraint) {
	for _, k := range ch.table.Constraints {
		if k.Kind != ForeignKey || slices.ContainsFunc(c.columnsOf(ch.table, k), ch.leavesNull) {
			continue
		}
		if c.lockOfParent(ch, k) == nil {
			keys = append(keys, k)
		}
	}
	return keys
}

// locks returns nothing if the locks of the operation's other changes cover the append.
func (v appendVerb) locks(c *compiler, ch *change) []lock {
	if slices.ContainsFunc(ch.operation.changes, func(d *declaration) bool { return d.verb != v }) {
		return nil
	}
	return []lock{c.rowLock(ch, commute)}
}

func (appendVerb) write(w *writer) {
	c, r := w.file, w.out
	rehearses := len(w.triggers()) > 0 || slices.ContainsFunc(w.values, func(f field) bool { return f.param != "" && !f.isBounded() })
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
		// The note contains the constraint, so a migration that changes it also changes the YAML, which
		// restarts the rehearsals.
		r.note("A rehearsal tests the %s %s: %s", k.Kind, k.Name, k.Expression)
	}
	if rehearses {
		r.rehearses = true
		r.note("Every confirm is rehearsed, because %s may reject its values.", w.table.Name)
	}
	text, before := w.insertion(w.followParents())
	w.confirm = append(append(w.confirm, before...), w.statement(text, refusal{}))
}

// isBounded reports whether the column accepts every value that its parameter does.
func (c *Column) isBounded() bool {
	return c.isExactNumber() || c.Kind == Boolean || c.Kind == UUID && !c.Binary
}

// requireParent refuses unless the parent row of a foreign key exists.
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

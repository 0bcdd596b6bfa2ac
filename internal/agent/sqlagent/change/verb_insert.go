package change

import (
	"fmt"
	"slices"
	"strings"
)

// insertVerb inserts a row whose unique key the client provides. The worst case is that the key is taken, so the reserve inserts.
//
//	reserve   inserts the row
//	cancel    deletes it, unless another writer has changed one of its numbers, which is an incident
type insertVerb struct{}

func (insertVerb) profile() profile {
	return profile{keyword: "insert", options: []string{"values", "set", "touch", "version", "acknowledge"}, access: createsRow}
}

// chooseKey chooses the key by which a cancel deletes the row. It prefers the one that the table's other changes use.
func (insertVerb) chooseKey(c *compiler, ch *change) error {
	var candidates [][]string
	for _, other := range c.onTable(ch.table) {
		if other.key != nil {
			candidates = append(candidates, namesOf(other.key))
		}
	}
	// The parameter of a key does not accept raw bytes, so a key with a column that takes bytes is the last resort.
	takesBytes := func(names []string) bool {
		return slices.ContainsFunc(selectFields(ch.values, names), field.takesBytes)
	}
	for _, names := range slices.Concat(candidates, slices.DeleteFunc(slices.Clone(ch.table.Keys), takesBytes), ch.table.Keys) {
		key := selectFields(ch.values, names)
		if key != nil && !slices.ContainsFunc(key, func(f field) bool { return f.Nullable || !f.isComparable() }) {
			ch.key = key
			return nil
		}
	}
	advice := "add such a key to the table"
	if keys := ch.insertableKeys(); keys != "" {
		advice = "add " + keys + " to values"
	}
	if ch.checkAppend() == nil {
		advice += ", or use append, which needs no key"
	}
	return fmt.Errorf("values includes no NOT NULL unique key of %s, so a cancel could not find the row: %s", ch.table.Name, advice)
}

func (insertVerb) check(c *compiler, ch *change) error {
	for _, k := range ch.table.Constraints {
		if k.Kind == Reference {
			harm := "a row that refers to the new one by the foreign key " + k.Name + " would block the cancel, or be changed by it"
			ch.effects = append(ch.effects, sideEffect{name: k.Name, description: harm, mayRunCode: true})
		}
	}
	c.findNumbers(ch)
	return ch.checkNewRow()
}

// findNumbers sets ch.numbers to the columns of an inserted row in which another writer may have put money.
func (c *compiler) findNumbers(ch *change) {
	version := c.likelyVersion(ch)
	if ch.unversioned {
		version = nil
	}
	for i := range ch.table.Columns {
		column := &ch.table.Columns[i]
		identifies := slices.Contains(namesOf(ch.key), column.Name) || slices.Contains(ch.primaryKey(), column)
		isVersion := version != nil && version.Name == column.Name
		if (column.isExactNumber() || column.Kind == Float) && !identifies && !isVersion && !column.Generated && !column.Unreadable {
			ch.numbers = append(ch.numbers, column)
		}
	}
	// The branch's own reserve and cancel may fire a trigger that changes a number, which would look like the work of
	// another writer. In that case, compare only the columns that the file's changes update.
	if slices.ContainsFunc(c.changes, ch.isWithinReachOf) {
		others := c.onTable(ch.table)
		ch.numbers = slices.DeleteFunc(ch.numbers, func(column *Column) bool {
			return !slices.ContainsFunc(others, func(other *change) bool { return other.updates() && other.column.Name == column.Name })
		})
	}
}

// isWithinReachOf reports whether another change's reserve fires a trigger on the inserted row, or on one that refers to it.
func (ch *change) isWithinReachOf(other *change) bool {
	if other.writesAtConfirm || len(other.triggers()) == 0 {
		return false
	}
	isChild := slices.ContainsFunc(other.table.Constraints, func(k Constraint) bool { return k.refersTo(ch.table) })
	return isChild || other.updates() && other.table.is(ch.table)
}

// locks returns a lock on the row's key, and one on each further unique key that the insert fills. Otherwise a row that
// is going to be canceled would make another row a duplicate.
func (insertVerb) locks(c *compiler, ch *change) []lock {
	locks := []lock{c.rowLock(ch, exclusive)}
	for _, names := range ch.table.Keys {
		key := selectFields(ch.values, names)
		if key == nil || containsAll(names, namesOf(ch.key)) ||
			slices.ContainsFunc(key, func(f field) bool { return f.Nullable || f.Kind == JSON }) {
			continue
		}
		key = slices.DeleteFunc(key, field.isBit) // its parameter has several spellings
		columns := keyWord(strings.Join(names, "-"))
		columns = strings.ToValidUTF8(columns[:min(len(columns), maxColumnsBytes)], "")
		locks = append(locks, lock{key: keyRoot(ch.table) + "." + columns + c.keySegments(ch.table, key), mode: exclusive, optional: true})
	}
	return locks
}

func (insertVerb) write(w *writer) {
	text, before := w.insertion(nil)
	w.reserve = append(w.reserve, before...)
	duplicate := refusal{codeDuplicate, "the " + w.table.Name + " already exists"}
	if clause := w.skipDuplicates(w.table); clause != "" {
		text += clause
	} else {
		w.requireAbsent(duplicate)
	}
	w.require(text, duplicate)
	w.requireStored()
	w.keepFacts()
	from := " FROM " + w.qualified(w.table)
	if !w.file.HasFacts || len(w.numbers) == 0 {
		w.cancelWith("DELETE" + from + w.whereLater())
		return
	}
	// The cancel fails if it cannot find the row, because the row may still exist under another key.
	w.cancelWith("SELECT 1" + from + w.whereLater())
	w.cancel = append(w.cancel, w.tolerant("DELETE"+from+w.whereLater(w.unchanged()...), 1), w.report(RowKept))
}

// requireAbsent refuses if a row has one of the unique keys that the insert fills.
func (w *writer) requireAbsent(otherwise refusal) {
	for _, names := range w.table.Keys {
		if key := selectFields(w.values, names); key != nil {
			var conditions []string
			for _, f := range key {
				if f.param == "" {
					conditions = append(conditions, w.equals(f.Column, f.operand))
				} else {
					conditions = append(conditions, w.quote(f.Name)+" = "+w.inserted(f))
				}
			}
			w.refuseIfAny(w.query(nil, conditions...), otherwise)
		}
	}
}

// predictsNumbers reports whether the arguments determine the numbers of an inserted row, so that they need no fact.
func (ch *change) predictsNumbers() bool {
	return len(ch.triggers()) == 0 && !slices.ContainsFunc(ch.numbers, func(c *Column) bool {
		return !ch.leavesNull(c) && (c.Kind == Float || !slices.Contains(namesOf(ch.values), c.Name))
	})
}

// unchanged returns the conditions under which an inserted row still has its numbers.
func (w *writer) unchanged() (conditions []string) {
	if !w.predictsNumbers() {
		return []string{w.encodeNumbers(w.numbers) + " = (SELECT numbers" + w.fromFact() + ")"}
	}
	for _, c := range w.numbers {
		if w.leavesNull(c) {
			conditions = append(conditions, w.quote(c.Name)+" IS NULL")
		} else {
			conditions = append(conditions, w.notDistinct(w.quote(c.Name), w.stored(selectFields(w.values, []string{c.Name})[0])))
		}
	}
	return conditions
}

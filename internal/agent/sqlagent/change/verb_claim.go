package change

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// claimVerb sets a column of a free row. It is the only verb that restores an old value, so its key is exclusive.
//
//	reserve   column = to, if it is from
//	confirm   reports an incident if another writer has freed the row
//	cancel    column = from, if it is still to
type claimVerb struct{}

func (claimVerb) profile() profile {
	return profile{
		keyword: "claim", options: []string{"by", "from", "to", "if", "touch", "version", "acknowledge"},
		access: updatesRow, reports: true, meetsHolds: true, holds: claimHold{},
	}
}

func (claimVerb) check(c *compiler, ch *change) error {
	column := ch.column
	switch {
	case !column.isComparable():
		return fmt.Errorf("%s has the type %s, so a cancel could not tell whether the value is still its own: "+
			"claim a column of integers, decimals, text, UUIDs, booleans or dates", column.Name, column.Type)
	case column.Generated:
		return fmt.Errorf("%s is generated, so it cannot be written: name another column, or %s", column.Name, byHand)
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
		case k.Kind == Check && len(c.columnsOf(ch.table, k)) == 1: // the old value has passed this CHECK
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

func (claimVerb) locks(c *compiler, ch *change) []lock { return []lock{c.rowLock(ch, exclusive)} }

func (claimVerb) write(w *writer) {
	w.replacingHolds(func() {
		name, from := w.quote(w.column.Name), operand{constant: w.from}
		w.testRow(w.conditionGuards())
		w.takeClaim(w.equals(w.column, from))
		w.keepFacts()
		w.confirmWith(w.touchAssignments())
		ours := w.equals(w.column, w.to)
		w.cancelWith(w.updateLater(name + " = CASE WHEN " + ours + " THEN " + w.value(w.column, from) + " ELSE " + name + " END"))
	})
	w.watchClaim()
}

// takeClaim sets the column of a claim if the row is available.
func (w *writer) takeClaim(available string) {
	name, from := w.quote(w.column.Name), operand{constant: w.from}
	if parents := w.lockParents(); len(parents) > 0 { // an UPDATE locks its own row before the parent
		w.reserve = slices.Concat(w.reserve, w.lockRow(w.table, w.hasKey(w.key)), parents)
	}
	set := w.update([]string{name + " = " + w.value(w.column, w.to)}, append(w.tests, available)...)
	w.require(set, refusal{codeTaken, "the " + w.table.Name + " is taken"})
	w.requireStored(w.equals(w.column, w.to))
	if w.to.param != "" && w.from.set { // only the column's collation can tell whether the two are equal
		w.require(w.query(w.key, name+" <> "+w.value(w.column, from)), refusal{codeInvalid, w.to.param + " must not be the value of a free row"})
	}
}

// watchClaim makes the confirm of a claim record an incident if the column has become free again.
func (w *writer) watchClaim() {
	if !w.file.HasFacts {
		return
	}
	// This claim may have freed the column on purpose. The confirm of an earlier claim in the same branch has then just
	// recorded an incident, which must be deleted.
	if slices.ContainsFunc(w.file.onTable(w.table), w.mayFree) {
		w.sharesRow = true
		subject := "(SELECT " + w.subject() + " FROM " + w.qualified(w.table) + w.whereLater() + ")"
		w.confirm = append(w.confirm, w.tolerant("DELETE FROM "+w.IncidentTable()+ofBranch()+" AND subject = "+subject, 0))
	}
	w.confirm = append(w.confirm, w.report(ClaimLost, w.equals(w.column, operand{constant: w.from})))
}

// mayFree reports whether the claim may set its column to a value that another claim regards as free.
func (w *writer) mayFree(other *change) bool {
	if other.verb != claim || other.column.Name != w.column.Name || other.from == w.from {
		return false
	}
	return other.from.set == (w.to.set || w.to.param != "") // only the collation can tell whether two values are equal
}

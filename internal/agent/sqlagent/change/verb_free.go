package change

import "fmt"

// freeVerb subtracts an amount that a use has added. The worst case is that the amount stays in use, so only the confirm subtracts it.
//
//	reserve   tests the row
//	confirm   column - amount, but not below what the row's holds have; reports an incident if it stops short
//
// The reserve does not test the amount. That test would not stay true while other frees are open, so frees
// could not commute.
type freeVerb struct{}

func (freeVerb) profile() profile {
	return profile{
		keyword: "free", options: []string{"by", "amount", "max_amount", "nulls", "if", "touch", "version", "acknowledge"},
		access: updatesRow, writesAtConfirm: true, reports: true, meetsHolds: true,
	}
}

func (freeVerb) check(c *compiler, ch *change) error {
	if ch.table.DeniesLocks {
		return fmt.Errorf("the agent's account cannot lock rows of %s: grant it UPDATE on the whole table", ch.table.Name)
	}
	return c.checkSubtracting(ch)
}

func (v freeVerb) locks(c *compiler, ch *change) []lock { return c.counterLock(v, ch) }

// conflict finds the changes whose tests could become false if the column falls after their votes.
func (freeVerb) conflict(ch, other *change) string {
	switch {
	case other.verb == take && ch.countsSame(other):
		return fmt.Sprintf("%s takes from %s", other.operation.Name, ch.column.Name)
	case other.isCappedBy(ch.column), other.minColumn != nil && other.minColumn.Name == ch.column.Name:
		return fmt.Sprintf("%s is a limit of %s", ch.column.Name, other.operation.Name)
	}
	return ""
}

func (v freeVerb) write(w *writer) {
	w.count(v)
	// The lock comes first, so that the other statements see the same column and holds, even if a hold is expiring.
	before := []statement{w.later(w.query(nil, w.isFoundRow()...) + w.forUpdate())}
	if w.file.HasFacts {
		report := w.report(FreeShort, "("+w.freeable()+" >= "+w.exact(w.value(w.column, w.amount))+") IS NOT TRUE")
		report.rows = anyNumber // with 0, a one-phase commit would omit this report
		before = append(before, report)
	}
	w.confirm = append(before, w.confirm...)
	if !w.file.HasHolds && w.file.isHeldColumn(w.change) {
		w.out.note("Once the agent has created %s, the confirm also leaves what holds have.", w.HoldTable())
	}
}

func (freeVerb) guards(w *writer) []guard { return w.notNull(w.column) }

func (freeVerb) limits(*writer, string) ([]string, refusal) { return nil, refusal{} }

func (freeVerb) assignments(w *writer, amount string) assignments {
	name := w.quote(w.column.Name)
	return assignments{confirm: fmt.Sprintf("%s = %[1]s - LEAST(%s, GREATEST(%s, 0))", name, w.exact(amount), w.freeable())}
}

// freeable returns an expression for the column's value minus its holds. Another file may make holds at any time, so
// the expression looks for holds even if this file makes none.
func (w *writer) freeable() string {
	column := w.exact(w.quote(w.column.Name))
	if !w.file.HasHolds {
		return column
	}
	return column + " - " + w.exact(w.withHolds().totalHeld(use))
}

package change

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/fault/mutant"
)

// A hold is a row of its own table, which is written in the same local transaction as the column that it holds.
//
//	reserve   sets the hold's used_by, and creates an empty one if there is none; takes what the hold lacks
//	confirm   returns the surplus; then .hold stores the new hold, and .keep and .release delete it
//	cancel    returns what the reserve took; clears used_by, or deletes the hold if it is empty
// Nothing else changes or expires a hold that is in use. So the later phases find the hold by its used_by, and can compute from
// the hold what the reserve took. The hold also has the row's primary key, so it takes the place of a fact.

// maxRowKeyBytes keeps a hold's key within the limits of both servers' indexes.
const maxRowKeyBytes = 1024

var usedTwice = refusal{codeDuplicate, "an earlier operation of the transaction, or a discarded reservation, uses this hold: " +
	"send one operation for each row, with the total amount"}

// heldPhases builds a change of a variant.
func (c *compiler) heldPhases(w *writer) {
	h, ceiling := w.withHolds(), ""
	if w.verb == take {
		ceiling = format(c.ceiling(w.change))
	}
	w.found = w.primaryKey()
	switch {
	case w.operation.variant == releasing:
		h.release(ceiling)
		return
	case w.verb == claim:
		h.replacingOlder(h.claim)
	default:
		h.count(ceiling)
	}
	if w.operation.variant == holding {
		h.store()
	} else {
		if w.verb == claim {
			c.watchClaim(w)
		}
		w.afterConfirms = []statement{h.ending("DELETE" + w.fromHold())} // an append may need it to find its parent
	}
	w.cancel = append(w.cancel, w.anyRows("DELETE"+w.fromHold()+" AND expires_at IS NULL"), h.endUse(w.usedBy("")))
}

// replaceHolds calls build for a claim that is not held itself.
func (c *compiler) replaceHolds(w *writer, build func()) {
	holdsColumn := func(other *change) bool { return other.isHeld() && other.column.Name == w.column.Name }
	if c.HasHolds && (slices.ContainsFunc(c.onTable(w.table), holdsColumn) || slices.Contains(c.HeldTargets, w.table.target(w.column))) {
		w.withHolds().replacingOlder(build)
	} else {
		build()
	}
}

// holdWriter builds the statements that use the table of holds.
type holdWriter struct {
	*writer
	rowKey []*Column
}

func (w *writer) withHolds() holdWriter {
	h := holdWriter{writer: w, rowKey: w.primaryKey()}
	if h.rowKey == nil { // in the table's order, which no edit of the file changes
		at := slices.IndexFunc(w.table.Keys, func(key []string) bool { return sameSet(key, namesOf(w.key)) })
		for _, f := range selectFields(w.key, w.table.Keys[at]) {
			h.rowKey = append(h.rowKey, f.Column)
		}
	}
	return h
}

// usedBy returns the value of used_by for the change's own hold, or with a suffix for others.
func (w *writer) usedBy(suffix string) string {
	parts := []string{argument(TransactionArgument), argument(ServiceArgument), argument(PositionArgument)}
	for i, part := range parts {
		parts[i] = w.asText(part)
	}
	return "CONCAT_WS(' ', " + strings.Join(parts, ", ") + ", '" + w.part() + suffix + "')"
}

func (w *writer) whereInUse() string { return " WHERE used_by = " + w.usedBy("") }

func (w *writer) fromHold() string { return " FROM " + w.HoldTable() + w.whereInUse() }

// ofHold returns a subquery of the hold that is in use.
func (w *writer) ofHold(value string) string { return "(SELECT " + value + w.fromHold() + ")" }

func (h holdWriter) updateHolds(assignments string) string {
	return "UPDATE " + h.HoldTable() + " SET " + assignments
}

func (h holdWriter) endUse(usedBy string) statement {
	return h.anyRows(h.updateHolds("used_by = NULL") + " WHERE used_by = " + usedBy)
}

func (h holdWriter) target() string { return h.TextLiteral(h.table.target(h.column)) }

// kind returns the literal that keeps apart the holds of one column that are returned in different ways.
func (h holdWriter) kind() string {
	if h.verb != claim || !h.from.set {
		return h.TextLiteral(h.verb)
	}
	digest := sha256.Sum256([]byte(h.literal(h.column, h.from)))
	return h.TextLiteral(fmt.Sprintf("%s:%x", h.verb, digest[:8]))
}

// ofRow returns a subquery of the change's row. where is its WHERE clause.
func (h holdWriter) ofRow(value, where string) string {
	return "(SELECT " + value + " FROM " + h.qualified(h.table) + where + ")"
}

// onRow returns the condition that selects all holds on the column of a row.
func (h holdWriter) onRow(where string) string {
	return "target = " + h.target() + " AND row_key = " + h.ofRow(h.encode(h.rowKey...), where)
}

func (h holdWriter) isOwn() string {
	return "name = " + argument(holdParam) + " AND kind = " + h.kind()
}

func (h holdWriter) whereOwn() string {
	return " WHERE " + h.onRow(h.where(h.key)) + " AND " + h.isOwn()
}

func (h holdWriter) useIfFree() string {
	return h.updateHolds("used_by = "+h.usedBy("")) + h.whereOwn() + " AND used_by IS NULL"
}

// useOwn puts the change's hold in use. It follows the tests of the row.
func (h holdWriter) useOwn() {
	key := h.encode(h.rowKey...)
	if slices.ContainsFunc(h.rowKey, func(c *Column) bool { return c.Kind == Text || c.Kind == Other }) {
		h.require(h.query(h.key, fmt.Sprintf("OCTET_LENGTH(%s) <= %d", key, maxRowKeyBytes)),
			refusal{codeInvalid, "the key of this " + h.table.Name + " is too long for a hold"})
	}
	insert := func(usedBy string) string {
		due := h.HoldTime(h.operation.base.holdFor) // so that it is reported if its reservation never ends
		values := strings.Join([]string{h.target(), key, argument(holdParam), h.kind(), argument(ServiceArgument), due, usedBy}, ", ")
		return "INSERT INTO " + h.HoldTable() + " (target, row_key, name, kind, service, due_at, used_by) SELECT " + values +
			" FROM " + h.qualified(h.table) + h.where(h.key)
	}
	if h.Dialect == PostgreSQL {
		h.require(insert(h.usedBy(""))+
			" ON CONFLICT (target, row_key, name, kind) DO UPDATE SET used_by = excluded.used_by WHERE hold.used_by IS NULL", usedTwice)
	} else { // its row count would not tell a new hold from one that is in use
		h.require(fmt.Sprintf("%s ON DUPLICATE KEY UPDATE %s.kind = %[2]s.kind", insert("NULL"), h.HoldTable()), h.notFound())
		h.require(h.useIfFree(), usedTwice)
	}
	if h.found != nil { // the application may move the key to another row before the next statement
		h.tests = append(h.tests, strings.TrimPrefix(h.whereLater(), " WHERE "))
	}
}

// count builds a take or use that counts its hold first.
func (h holdWriter) count(ceiling string) {
	name, wanted := h.quote(h.column.Name), h.value(h.column, h.amount)
	lacking := h.ofHold("GREATEST(" + wanted + " - amount, 0)")
	assignment, limits, refused := name+" = "+name+" - "+lacking, h.leavesEnough(lacking), h.insufficient()
	if h.verb == use {
		assignment, limits = name+" = "+name+" + "+lacking, h.staysWithin(lacking)
		h.testUse()
	} else {
		h.testCount(ceiling)
	}
	h.useOwn()
	// What is held is the client's, even if the application has since moved the column past its limit.
	h.require(h.update([]string{assignment}, append(h.tests, "("+strings.Join(limits, " AND ")+" OR "+lacking+" = 0)")...), refused)
	h.confirmWith()
	if !mutant.On("hold-loses-surplus") {
		h.confirm = append(h.confirm, h.returnIfAny(h.ofHold("amount - "+wanted))...)
	}
	if mutant.On("hold-returns-twice") { // its expiry returns it again
		lacking = h.ofHold("GREATEST(" + wanted + ", amount)")
	}
	h.cancelWith(h.set([]string{h.returned(lacking)}, h.version != nil) + h.whereLater(lacking+" IS NOT NULL"))
}

// returned returns the assignment that undoes a take or use of an amount.
func (w *writer) returned(amount string) string {
	name := w.quote(w.column.Name)
	if w.verb == use {
		return unused(name, amount)
	}
	return name + " = " + name + " + " + amount
}

func (h holdWriter) returnIfAny(amount string) []statement {
	return h.returnIf(amount+" > 0", h.returned(amount))
}

// returnIf returns the statements of a confirm that needs its row only if a condition on the hold is true.
func (h holdWriter) returnIf(condition, assignment string, onRow ...string) []statement {
	update := h.set([]string{assignment}, h.version != nil) + h.whereLater(append(onRow, condition)...)
	hasRow := "EXISTS " + h.ofRow("1", h.whereLater())
	return []statement{h.anyRows(update), h.later(h.selectIf("(" + condition + ") IS NOT TRUE OR " + hasRow))}
}

// noteIntact records whether the column of a claim still has the value that its hold stands for.
func (h holdWriter) noteIntact() string {
	current := h.ofRow(h.encode(h.column), h.where(h.key, h.quote(h.column.Name)+" IS NOT NULL"))
	return h.updateHolds("intact = (held_value = "+current+") IS TRUE") + h.whereInUse()
}

// stillHeld returns the condition that the column had the held value at the reserve, and still has it.
func (h holdWriter) stillHeld() string {
	return h.encode(h.column) + " = " + h.ofHold("CASE WHEN intact THEN held_value END")
}

// claim builds a claim that succeeds if the row is free or has its hold's value.
func (h holdWriter) claim() {
	name, from := h.quote(h.column.Name), operand{constant: h.from}
	h.testRow()
	h.useOwn()
	h.require(h.noteIntact(), h.notFound())
	wasFree := h.ofHold("NOT intact")
	h.takeClaim("(" + h.stillHeld() + " OR " + h.equals(h.column, from) + " AND " + wasFree + ")")
	if h.operation.variant == holding { // as the column has stored it
		h.require(h.updateHolds("new_value = "+h.ofRow(h.encode(h.column), h.where(h.key)))+h.whereInUse(), h.notFound())
	}
	h.confirmWith()
	restore := func(value, condition string) statement {
		return h.anyRows(h.set([]string{name + " = " + value}, h.version != nil) + h.whereLater(h.equals(h.column, h.to), condition))
	}
	h.cancelWith("SELECT 1 FROM " + h.qualified(h.table) + h.whereLater()) // a row that is gone may only have another key
	h.cancel = append(h.cancel,
		restore(h.value(h.column, from), wasFree),
		restore(h.ofHold(h.decode("held_value", 0, h.column)), h.ofHold("intact")))
}

// replacingOlder calls build for a claim, and deletes the column's other holds if that commits. They have lost the row,
// and their expiry would free it again. Until then it keeps them in use, because a cancel may restore their value.
func (h holdWriter) replacingOlder(build func()) {
	if mutant.On("hold-outlives-next-claim") {
		build()
		return
	}
	usedBy := h.usedBy(" older")
	others := h.onRow(h.where(h.key)) + " AND used_by IS NULL"
	if h.isHeld() {
		others += " AND NOT (" + h.isOwn() + ")"
	}
	h.reserve = append(h.reserve, h.anyRows(h.updateHolds("used_by = "+usedBy)+" WHERE "+others))
	build()
	deletion, onRow := "DELETE FROM "+h.HoldTable()+" WHERE ", h.onRow(h.whereLater())
	if h.isHeld() { // MySQL lets a write read its own table only through a derived one, which LIMIT keeps it from merging
		onRow = "target = " + h.target() + " AND row_key = (SELECT row_key FROM (SELECT row_key" + h.fromHold() + " LIMIT 1) own)"
	}
	h.confirm = append(h.confirm,
		h.anyRows(deletion+"used_by = "+usedBy),
		h.anyRows(deletion+onRow+" AND used_by IS NULL")) // an earlier confirm of the branch may have stored one
	h.cancel = append(h.cancel, h.endUse(usedBy))
}

// ending returns the statement with which a confirm stores or deletes its hold. An application that frees a claimed column
// may have deleted the hold too.
func (h holdWriter) ending(text string) statement {
	if h.verb == claim {
		return h.anyRows(text)
	}
	return h.statement(text, refusal{})
}

// store ends the confirm of .hold.
func (h holdWriter) store() {
	until := h.HoldTime(h.operation.base.holdFor)
	held := "amount = " + h.value(h.column, h.amount)
	if h.verb == claim {
		held = "held_value = new_value"
	}
	assignments := strings.Join([]string{
		held, "service = " + argument(ServiceArgument), "recipe = " + h.TextLiteral(h.recipe()), "expires_at = " + until, "due_at = " + until,
		"failure = NULL", "failing_since = NULL", "used_by = NULL",
	}, ", ")
	h.confirm = append(h.confirm, h.ending(h.updateHolds(assignments)+h.whereInUse()))
}

// release builds a change that returns its hold at the commit, like a give. Neither the hold nor the row need exist.
func (h holdWriter) release(ceiling string) {
	refuseIf := func(query string, refused refusal) {
		s := h.statement(query, refused)
		s.rows = 0
		h.reserve = append(h.reserve, s)
	}
	name := h.quote(h.column.Name)
	h.reserve = append(h.reserve, h.anyRows(h.useIfFree()))
	refuseIf("SELECT 1 FROM "+h.HoldTable()+h.whereOwn()+" AND used_by <> "+h.usedBy(""), usedTwice)
	if h.verb == take {
		refuseIf(h.query(h.key, name+" > "+ceiling, h.ofHold("amount")+" > 0"), h.overflow())
	}
	if h.verb == claim {
		h.reserve = append(h.reserve, h.anyRows(h.noteIntact()))
		free := name + " = " + h.value(h.column, operand{constant: h.from})
		h.confirm = h.returnIf(h.ofHold("intact"), free, h.stillHeld())
	} else {
		h.confirm = h.returnIfAny(h.ofHold("amount"))
	}
	h.confirm = append(h.confirm, h.anyRows("DELETE"+h.fromHold()))
	h.cancel = []statement{h.endUse(h.usedBy(""))}
}

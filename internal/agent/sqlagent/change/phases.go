package change

import (
	"cmp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/fault/mutant"
)

// The codes of refusals. Clients compare them, so they must not change.
const (
	codeNotFound     = "not_found"
	codeCondition    = "condition_failed"
	codeNull         = "null_value"
	codeOverflow     = "overflow"
	codeInsufficient = "insufficient"
	codeTaken        = "taken"
	codeDuplicate    = "duplicate"
	codeInvalid      = "invalid_value"
)

type phases struct {
	reserve, confirm, cancel []statement
	afterConfirms            []statement // it runs after the confirms of the operation's other changes
}

// writer builds the statements of one change.
//
// A statement has one refusal, so a reserve first tests each cause with a query. Its write repeats the tests, because
// another program may change the row in between.
type writer struct {
	Dialect
	*change
	phases
	tests []string // the conditions that the row has passed so far, apart from its key

	hasFacts  bool      // see File
	keepsFact bool      // the reserve writes one
	found     []*Column // the primary key, if that fact has it
}

func (c *compiler) phases(ch *change, r *reservation) phases {
	w := &writer{Dialect: c.Dialect, change: ch, hasFacts: c.HasFacts}
	w.requireISODates()
	if ch.isHeld() {
		c.heldPhases(w)
		return w.phases
	}
	switch ch.verb {
	case take, give:
		ceiling := format(c.ceiling(ch))
		if !ch.crowds() {
			r.note("While %s is at most %s, its type has room for %d open changes.", ch.column.Name, ceiling, openChanges)
		}
		w.count(ceiling)
	case use:
		w.use()
	case claim:
		c.replaceHolds(w, w.claim)
		c.watchClaim(w)
	case insert:
		w.insert()
	case appendRow:
		r.rehearses = c.append(w, r) || r.rehearses
	case read:
		w.read()
	}
	w.dropFacts()
	return w.phases
}

func (w *writer) notFound() refusal { return refusal{codeNotFound, "no such " + w.table.Name} }

func (w *writer) where(key []field, more ...string) string {
	var conditions []string
	for _, f := range key {
		conditions = append(conditions, w.equals(f.Column, f.operand))
	}
	return " WHERE " + strings.Join(append(conditions, more...), " AND ")
}

func (w *writer) query(key []field, more ...string) string {
	return "SELECT 1 FROM " + w.qualified(w.table) + w.where(key, more...)
}

// update returns the write of a reserve.
func (w *writer) update(assignments []string, more ...string) string {
	return w.set(assignments, w.version != nil) + w.where(w.key, more...)
}

// updateLater returns the write of a confirm or cancel.
func (w *writer) updateLater(assignments ...string) string {
	return w.set(assignments, w.version != nil && !mutant.On("derived-ending-keeps-version")) + w.whereLater()
}

func (w *writer) set(assignments []string, raises bool) string {
	if raises {
		assignments = append(assignments, w.raiseVersion())
	}
	return "UPDATE " + w.qualified(w.table) + " SET " + strings.Join(assignments, ", ")
}

// require adds a statement to the reserve.
func (w *writer) require(text string, otherwise refusal) {
	w.reserve = append(w.reserve, w.statement(text, otherwise))
}

// test refuses unless the row meets a condition.
func (w *writer) test(condition string, otherwise refusal) {
	w.require(w.query(w.key, condition), otherwise)
	w.tests = append(w.tests, condition)
}

// testRow refuses unless the row exists and meets the change's conditions.
func (w *writer) testRow() {
	w.require(w.query(w.key), w.notFound())
	for _, t := range w.conditions {
		w.test(w.holds(t), refusal{codeCondition, "the condition on " + t.Name + " does not hold"})
	}
}

func (w *writer) testNotNull(column *Column) {
	if column != nil && column.Nullable {
		w.test(w.quote(column.Name)+" IS NOT NULL", refusal{codeNull, column.Name + " is NULL"})
	}
}

// requireISODates admits one spelling of each date that identifies something. Another would have another lock key, and
// one such as "today" would not mean the same in every phase.
func (w *writer) requireISODates() {
	const pattern = "'^[0-9]{4}-[0-9]{2}-[0-9]{2}$'"
	fields := slices.Clone(w.key)
	if w.verb == claim && w.to.param != "" && w.operation.variant != releasing {
		fields = append(fields, field{w.column, w.to})
	}
	for _, f := range fields {
		if f.Kind != Date || f.param == "" {
			continue
		}
		matches := "CAST(" + argument(f.param) + " AS text) ~ " + pattern
		if w.Dialect == MySQL {
			matches = argument(f.param) + " REGEXP " + pattern
		}
		w.require(w.selectIf(matches), refusal{codeInvalid, f.param + " must be a date such as 2030-12-31"})
	}
}

// requireNoOffset refuses a time whose offset from UTC PostgreSQL would silently ignore. The MySQL agent converts it.
func (w *writer) requireNoOffset(f field) {
	const pattern = "':[0-9.]+ *[+-][0:]*[1-9]'"
	if w.Dialect == PostgreSQL && f.param != "" && f.Kind == Timestamp && strings.HasSuffix(f.Type, "without time zone") {
		text := "SELECT 1 WHERE (CAST(" + argument(f.param) + " AS text) ~ " + pattern + ") IS NOT TRUE"
		w.require(text, refusal{codeInvalid, f.param + " must have no offset from UTC, because its column has no time zone"})
	}
}

// requireUUID refuses a string of 32 or 36 characters that is not a UUID. Such a string would otherwise reach UNHEX, which would
// turn it into NULL, or pad it.
func (w *writer) requireUUID(f field) {
	if !f.Binary || f.param == "" || slices.Contains(w.key, f) { // the parameter of a key admits only UUIDs
		return
	}
	raw := argument(f.param)
	isUUID := "LENGTH(REPLACE(" + raw + ", '-', '')) = 32 AND " + w.value(f.Column, f.operand) + " IS NOT NULL"
	w.require(w.selectIf("("+hasUUIDLength(raw)+") IS NOT TRUE OR "+isUUID), refusal{codeInvalid, f.param + " is not a valid UUID"})
}

// requireBit refuses a value that stored would turn into NULL.
func (w *writer) requireBit(f field) {
	if f.isBit() && f.param != "" && !slices.Contains(w.key, f) {
		w.require(w.selectIf(argument(f.param)+" IS NULL OR "+w.stored(f)+" IS NOT NULL"),
			refusal{codeInvalid, f.param + " must be true or false"})
	}
}

// confirmWith sets the confirm to the given assignments and those of touch, if there are any.
func (w *writer) confirmWith(assignments ...string) {
	for _, column := range w.touch {
		assignments = append(assignments, w.quote(column.Name)+" = "+w.now())
	}
	if len(assignments) > 0 {
		w.confirm = []statement{w.later(w.updateLater(assignments...))}
	}
}

func (w *writer) cancelWith(text string) { w.cancel = []statement{w.later(text)} }

func (w *writer) overflow() refusal {
	return refusal{codeOverflow, w.column.Name + " is too close to the limit of its type"}
}

func (w *writer) insufficient() refusal {
	if w.verb == use {
		return refusal{codeInsufficient, w.column.Name + " would exceed its limit"}
	}
	return refusal{codeInsufficient, "insufficient " + w.column.Name}
}

// testCount adds the tests of a take or give that do not depend on its amount.
func (w *writer) testCount(ceiling string) {
	w.testRow()
	w.testNotNull(w.column)
	w.testNotNull(w.minColumn)
	w.test(w.quote(w.column.Name)+" <= "+ceiling, w.overflow())
}

// count builds a take or a give.
func (w *writer) count(ceiling string) {
	name, amount := w.quote(w.column.Name), w.value(w.column, w.amount)
	add, subtract := name+" = "+name+" + "+amount, name+" = "+name+" - "+amount
	w.testCount(ceiling)
	if w.verb == give {
		w.keepFacts(w.tests...)
		w.confirmWith(add)
		return
	}
	w.require(w.update([]string{subtract}, append(w.tests, w.leavesEnough(amount)...)...), w.insufficient())
	w.keepFacts()
	w.confirmWith()
	if mutant.On("derived-cancel-is-no-inverse") {
		add = name + " = " + name + " + 1"
	}
	w.cancelWith(w.updateLater(add))
}

// leavesEnough returns the conditions under which a take keeps its minimum. They include the table's own bounds, so that
// those refuse with the same code. The amount is added to the bound, because a difference may not fit an unsigned type.
func (w *writer) leavesEnough(amount string) (conditions []string) {
	bounds := append([]bound{w.minimum()}, w.bounds...)
	if w.column.Unsigned {
		bounds = append(bounds, bound{number: "0"})
	}
	for _, b := range bounds {
		floor, column := w.limitOf(b)
		if floor == "" {
			continue
		}
		operator := " >= "
		if b.strict {
			operator = " > "
		}
		condition := w.quote(w.column.Name) + operator + w.sum(floor, amount)
		if b != w.minimum() && column != nil && column.Nullable { // NULL passes a constraint
			condition = "(" + floor + " IS NULL OR " + condition + ")"
		}
		if !slices.Contains(conditions, condition) {
			conditions = append(conditions, condition)
		}
	}
	return conditions
}

// limitOf returns a bound as SQL, with its column if it is one. It returns "" if the table has no such column.
func (w *writer) limitOf(b bound) (string, *Column) {
	column, err := w.table.column(b.column)
	if b.number != "" || err != nil {
		return b.number, nil
	}
	return w.quote(column.Name), column
}

func (w *writer) sum(floor, amount string) string {
	switch {
	case floor == "0":
		return amount
	case w.Dialect == PostgreSQL: // otherwise the amount would have the type of floor
		return "CAST(" + floor + " AS numeric) + " + amount
	}
	return floor + " + " + amount
}

// requireStored refuses unless the cancel will find what the reserve has written. MySQL converts some values silently,
// and a trigger can change any.
func (w *writer) requireStored(more ...string) {
	if w.Dialect == MySQL || len(w.sideEffects()) > 0 {
		w.require(w.query(w.key, more...), refusal{codeInvalid, w.table.Name + " would store another value than the one given"})
	}
}

// takeClaim sets the column of a claim if the row is available.
func (w *writer) takeClaim(available string) {
	name, from := w.quote(w.column.Name), operand{constant: w.from}
	set := w.update([]string{name + " = " + w.value(w.column, w.to)}, append(w.tests, available)...)
	w.require(set, refusal{codeTaken, "the " + w.table.Name + " is taken"})
	w.requireStored(w.equals(w.column, w.to))
	if w.to.param != "" && w.from.set { // only the column's collation can tell whether the two are equal
		w.require(w.query(w.key, name+" <> "+w.value(w.column, from)), refusal{codeInvalid, w.to.param + " must not be the value of a free row"})
	}
}

func (w *writer) claim() {
	name, from := w.quote(w.column.Name), operand{constant: w.from}
	ours := w.equals(w.column, w.to)
	w.testRow()
	w.takeClaim(w.equals(w.column, from))
	w.keepFacts()
	w.confirmWith()
	w.cancelWith(w.updateLater(name + " = CASE WHEN " + ours + " THEN " + w.value(w.column, from) + " ELSE " + name + " END"))
}

func (w *writer) read() {
	if len(w.conditions) > 0 {
		w.testRow()
	}
	w.require("SELECT "+w.quote(w.column.Name)+" FROM "+w.qualified(w.table)+w.where(w.key, w.tests...), w.notFound())
	w.reserve[len(w.reserve)-1].isRead = true
	w.keepFacts()
}

// insertion returns the statement of an insert or append, after adding the tests of its values to the reserve. The
// expressions in references replace the values of their columns.
func (w *writer) insertion(references map[string]string) string {
	var names, values []string
	for _, f := range w.values {
		names, values = append(names, w.quote(f.Name)), append(values, cmp.Or(references[f.Name], w.inserted(f)))
		w.requireNoOffset(f)
		w.requireUUID(f)
		w.requireBit(f)
	}
	for _, column := range w.touch { // not in an insert's confirm, because the column may be NOT NULL
		names, values = append(names, w.quote(column.Name)), append(values, w.now())
	}
	if w.startsVersion() {
		names, values = append(names, w.quote(w.version.Name)), append(values, "1")
	}
	return "INSERT INTO " + w.qualified(w.table) + " (" + strings.Join(names, ", ") + ") VALUES (" + strings.Join(values, ", ") + ")"
}

// inserted returns the value of a column of the new row.
func (w *writer) inserted(f field) string {
	if slices.Contains(w.key, f) {
		return w.value(f.Column, f.operand)
	}
	return w.stored(f)
}

func (w *writer) insert() {
	text := w.insertion(nil)
	duplicate := refusal{codeDuplicate, "the " + w.table.Name + " already exists"}
	if w.Dialect == PostgreSQL && !w.table.DefersUnique {
		text += " ON CONFLICT DO NOTHING"
	} else {
		w.requireAbsent(duplicate)
	}
	w.require(text, duplicate)
	w.requireStored()
	w.keepFacts()
	from := " FROM " + w.qualified(w.table)
	if !w.hasFacts || len(w.numbers) == 0 {
		w.cancelWith("DELETE" + from + w.whereLater())
		return
	}
	w.cancelWith("SELECT 1" + from + w.whereLater()) // a row that is gone may only have another key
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
			s := w.statement(w.query(nil, conditions...), otherwise)
			s.rows = 0
			w.reserve = append(w.reserve, s)
		}
	}
}

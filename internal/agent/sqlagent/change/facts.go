package change

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/fault/mutant"
)

// A reservation's record is built before its reserve runs, so it cannot have what the reserve finds. The reserve writes
// that to the table of facts, and the confirm or cancel reads and deletes it. If one of those finds that another writer
// has interfered, it writes to the table of incidents, and succeeds. All of this is plain SQL, so any agent can run it.

// The arguments that identify an operation. The agent provides them.
const (
	ServiceArgument     = "assent.service"
	TransactionArgument = "assent.transaction"
	PositionArgument    = "assent.position"
)

// The kinds of incidents. They are stored, so they must not change.
const (
	ClaimLost = "claim_lost"
	RowKept   = "row_kept"
)

const maxSubjectLength = 300 // in characters

// FactTable returns the name of the table of facts.
func (d Dialect) FactTable() string { return d.ownTable("fact") }

// IncidentTable returns the name of the table of incidents.
func (d Dialect) IncidentTable() string { return d.ownTable("incident") }

// ownTable returns a name that released SDKs hide from migration tools, and that released agents let a statement use.
func (d Dialect) ownTable(name string) string {
	if d == MySQL {
		return "assent_v1_" + name
	}
	return "assent_change." + name
}

// wantsFacts reports whether the change would use these tables.
func (ch *change) wantsFacts() bool {
	return ch.primaryKey() != nil || ch.verb == claim || len(ch.numbers) > 0
}

// primaryKey returns the columns by which later phases should find the row, or nil if the change's key must do.
func (ch *change) primaryKey() []*Column {
	if columns := ch.wantedKey(); !slices.ContainsFunc(columns, (*Column).eludesFacts) {
		return columns
	}
	return nil
}

// wantedKey returns the primary key, if a later phase needs the row and the change selects it by another key.
func (ch *change) wantedKey() (columns []*Column) {
	needsRow := ch.updates() || ch.verb == insert || ch.isParent
	if !needsRow || !ch.table.HasPrimaryKey || sameSet(ch.table.Keys[0], namesOf(ch.key)) {
		return nil
	}
	for _, name := range ch.table.Keys[0] {
		column, err := ch.table.column(name)
		if err != nil {
			return nil
		}
		columns = append(columns, column)
	}
	return columns
}

// encodableType matches the other types that encode preserves. MySQL's timestamp depends on the session's time zone.
var encodableType = regexp.MustCompile(`^(?:timestamp.* zone|time(?:\(\d\))?(?: with.* zone)?|bytea|inet[46]?|cidr|macaddr8?|` +
	`name|"char"|oid|(?:datetime|year|(?:var)?binary)(?:\(\d+\))?)$`)

// eludesFacts reports whether a fact cannot hold the column's value.
func (c *Column) eludesFacts() bool {
	return c.Unreadable || !c.isComparable() && !encodableType.MatchString(c.Type)
}

// primaryKeyAdvice says why later phases must select the row by a key that may move. It returns "" if they need not.
func (ch *change) primaryKeyAdvice() string {
	for _, c := range ch.wantedKey() {
		if !c.eludesFacts() || slices.Contains(ch.acknowledged, c.Name) {
			continue
		}
		cause := "has the type " + c.Type + ": "
		if c.Unreadable {
			cause = "is hidden from the agent's role: grant it SELECT on the column and USAGE on the schema of its type, or "
		}
		return fmt.Sprintf("a confirm or cancel would change another row if %s moved to it, because %s in the primary key %s"+
			"add acknowledge: [%[2]s] to the change if %[1]s never moves", listOf(namesOf(ch.key)), c.Name, cause)
	}
	return ""
}

// findNumbers sets the columns of an insert that may hold another writer's money.
func (c *compiler) findNumbers(ch *change) error {
	if ch.verb != insert {
		return nil
	}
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
	// The branch's own reserve and cancel may fire a trigger that changes any other number, which would look like another writer.
	if slices.ContainsFunc(c.changes, ch.isWithinReachOf) {
		others := c.onTable(ch.table)
		ch.numbers = slices.DeleteFunc(ch.numbers, func(column *Column) bool {
			return !slices.ContainsFunc(others, func(other *change) bool { return other.updates() && other.column.Name == column.Name })
		})
	}
	return nil
}

// isWithinReachOf reports whether another change's reserve fires a trigger on the inserted row, or on one that refers to it.
func (ch *change) isWithinReachOf(other *change) bool {
	if other.verb == give || other.verb == appendRow || len(other.triggers()) == 0 {
		return false
	}
	isChild := slices.ContainsFunc(other.table.Constraints, func(k Constraint) bool { return k.refersTo(ch.table) })
	return isChild || other.updates() && other.table.is(ch.table)
}

// predictsNumbers reports whether the arguments determine the numbers of an inserted row, so that they need no fact.
func (ch *change) predictsNumbers() bool {
	return len(ch.triggers()) == 0 && !slices.ContainsFunc(ch.numbers, func(c *Column) bool {
		return !ch.leavesNull(c) && (c.Kind == Float || !slices.Contains(namesOf(ch.values), c.Name))
	})
}

// factKey has the columns that identify a change of a reservation.
const factKey = "service, txn, operation, part"

func (w *writer) factKeyValues() string {
	return strings.Join([]string{argument(ServiceArgument), argument(TransactionArgument), argument(PositionArgument), w.part()}, ", ")
}

// part returns the position of the change in its operation.
func (w *writer) part() string { return strconv.Itoa(slices.Index(w.operation.changes, w.declaration)) }

func ofBranch() string {
	return " WHERE service = " + argument(ServiceArgument) + " AND txn = " + argument(TransactionArgument)
}

func (w *writer) fromFact() string {
	if w.isHeld() {
		return w.fromHold()
	}
	return " FROM " + w.FactTable() + ofBranch() + " AND operation = " + argument(PositionArgument) + " AND part = " + w.part()
}

// keepFacts ends a reserve with storing what its later phases need, if anything. It repeats the given conditions.
func (w *writer) keepFacts(conditions ...string) {
	if !w.hasFacts {
		return
	}
	key, numbers := "NULL", "NULL"
	if w.found = w.primaryKey(); w.found != nil {
		key = w.encode(w.found...)
	}
	if len(w.numbers) > 0 && !w.predictsNumbers() {
		numbers = w.encodeNumbers()
	}
	if w.keepsFact = key != "NULL" || numbers != "NULL"; w.keepsFact {
		w.require(fmt.Sprintf("INSERT INTO %s (%s, row_key, numbers) SELECT %s, %s, %s FROM %s%s",
			w.FactTable(), factKey, w.factKeyValues(), key, numbers, w.qualified(w.table), w.where(w.key, conditions...)), w.notFound())
	}
}

// dropFacts ends both later phases. The confirm of an append may still need the fact of its parent.
func (w *writer) dropFacts() {
	if w.keepsFact {
		drop := w.tolerant("DELETE"+w.fromFact(), 1)
		w.afterConfirms, w.cancel = []statement{drop}, append(w.cancel, drop)
	}
}

func (c *Column) encodesAsNumber() bool { return c.isExactNumber() || c.Kind == Boolean }

// encode returns the values of columns as text that no setting of the session affects.
func (w *writer) encode(columns ...*Column) string {
	values := make([]string, len(columns))
	for i, c := range columns {
		switch name := w.quote(c.Name); {
		case w.Dialect == PostgreSQL:
			values[i] = name
		case c.encodesAsNumber():
			values[i] = name + " + 0"
		default:
			values[i] = "HEX(CAST(" + name + " AS BINARY))"
		}
	}
	if w.Dialect == PostgreSQL {
		return "CAST(json_build_array(" + strings.Join(values, ", ") + ") AS text)"
	}
	return "CONCAT_WS(',', " + strings.Join(values, ", ") + ")"
}

// decode returns one column's value from a result of encode.
func (w *writer) decode(encoded string, i int, c *Column) string {
	if w.Dialect == PostgreSQL {
		return w.cast("CAST("+encoded+" AS json) ->> "+strconv.Itoa(i), c)
	}
	value := fmt.Sprintf("SUBSTRING_INDEX(SUBSTRING_INDEX(%s, ',', %d), ',', -1)", encoded, i+1)
	if c.encodesAsNumber() {
		return w.cast(value, c)
	}
	return "UNHEX(" + value + ")"
}

func (w *writer) encodeNumbers() string {
	values := make([]string, len(w.numbers))
	for i, c := range w.numbers {
		if values[i] = w.quote(c.Name); w.Dialect == MySQL {
			values[i] = "COALESCE(CAST(" + values[i] + " AS CHAR), '')"
		}
	}
	if w.Dialect == PostgreSQL {
		return "CAST(ROW(" + strings.Join(values, ", ") + ") AS text)"
	}
	return "CAST(CONCAT_WS(',', " + strings.Join(values, ", ") + ") AS BINARY)"
}

// whereLater is where for a confirm or cancel. It selects the row that the reserve has found.
func (w *writer) whereLater(more ...string) string {
	if w.found == nil || mutant.On("derived-cancel-follows-key") {
		return w.where(w.key, more...)
	}
	conditions := make([]string, len(w.found))
	for i, c := range w.found {
		conditions[i] = w.quote(c.Name) + " = (SELECT " + w.decode("row_key", i, c) + w.fromFact() + ")"
	}
	return w.where(nil, slices.Concat(conditions, more)...)
}

// later returns a statement of a confirm or cancel that needs the row. A row that has taken over the key is no substitute:
// nothing tells one that REPLACE has written from that of another owner.
func (w *writer) later(text string) statement {
	var missing refusal
	if table := w.FactTable(); w.found != nil {
		if w.isHeld() {
			table = w.HoldTable()
		}
		missing.message = "the reserved row was deleted or replaced: give its successor the old primary key (row_key in " + table +
			"), or discard the reservation"
	}
	return w.statement(text, missing)
}

// unchanged returns the conditions under which an inserted row still has its numbers.
func (w *writer) unchanged() (conditions []string) {
	if !w.predictsNumbers() {
		return []string{w.encodeNumbers() + " = (SELECT numbers" + w.fromFact() + ")"}
	}
	same := map[Dialect]string{PostgreSQL: " IS NOT DISTINCT FROM ", MySQL: " <=> "}[w.Dialect]
	for _, c := range w.numbers {
		if w.leavesNull(c) {
			conditions = append(conditions, w.quote(c.Name)+" IS NULL")
		} else {
			conditions = append(conditions, w.quote(c.Name)+same+w.stored(selectFields(w.values, []string{c.Name})[0]))
		}
	}
	return conditions
}

// subject returns an expression that names the row, and the column if there is one.
func (w *writer) subject() string {
	name := w.table.Name
	if w.column != nil {
		name += "." + w.column.Name
	}
	var parts []string
	for i, f := range w.key {
		label, value := ", "+f.Name+" = ", w.quote(f.Name)
		if i == 0 {
			label = name + " with " + f.Name + " = "
		}
		if f.Binary {
			value = "HEX(" + value + ")"
		}
		if w.Dialect == MySQL { // the columns may have different collations
			value = "CAST(CONVERT(" + value + " USING utf8mb4) AS BINARY)"
		}
		parts = append(parts, w.TextLiteral(label), value)
	}
	return fmt.Sprintf("LEFT(CONCAT(%s), %d)", strings.Join(parts, ", "), maxSubjectLength)
}

// report returns a statement that records an incident if the row exists and meets the conditions.
func (w *writer) report(kind string, conditions ...string) statement {
	return w.tolerant(fmt.Sprintf("INSERT INTO %s (%s, kind, subject) SELECT %s, '%s', %s FROM %s%s",
		w.IncidentTable(), factKey, w.factKeyValues(), kind, w.subject(), w.qualified(w.table), w.whereLater(conditions...)), 0)
}

// watchClaim makes the confirm of a claim report that its column is free again.
func (c *compiler) watchClaim(w *writer) {
	if !w.hasFacts {
		return
	}
	// An earlier claim of the same branch may have just reported this one, which has freed the column on purpose.
	if slices.ContainsFunc(c.onTable(w.table), w.mayFree) {
		subject := "(SELECT " + w.subject() + " FROM " + w.qualified(w.table) + w.whereLater() + ")"
		w.confirm = append(w.confirm, w.tolerant("DELETE FROM "+w.IncidentTable()+ofBranch()+" AND subject = "+subject, 0))
	}
	w.confirm = append(w.confirm, w.report(ClaimLost, w.equals(w.column, operand{constant: w.from})))
}

// mayFree reports whether the claim may set its column to what another one regards as free.
func (w *writer) mayFree(other *change) bool {
	if other.verb != claim || other.column.Name != w.column.Name || other.from == w.from {
		return false
	}
	return other.from.set == (w.to.set || w.to.param != "") // only the collation can tell whether two values are equal
}

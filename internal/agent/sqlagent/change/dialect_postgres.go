package change

import (
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// PostgreSQL is the dialect of PostgreSQL.
var PostgreSQL = Dialect{postgres{}, behavior{ignoresOffsets: true, locksAllPartitions: true, utcSetting: "timezone=UTC"}}

type postgres struct{}

func (postgres) Placeholder(n int) string { return "$" + strconv.Itoa(n) }

func (postgres) ownTable(name string) string { return "assent_change." + name }

func (postgres) Scan(text string) iter.Seq[sqltext.Token] { return sqltext.PostgreSQL(text) }

func (postgres) selectIf(condition string) string { return "SELECT 1 WHERE " + condition }

// forUpdate avoids FOR UPDATE, which would conflict with the application's foreign keys.
func (postgres) forUpdate() string { return " FOR NO KEY UPDATE" }

func (postgres) skipDuplicates(t *Table) string {
	if t.DefersUnique {
		return ""
	}
	return " ON CONFLICT DO NOTHING"
}

// argumentTypes returns NULLs. Unlike the columns themselves, they need no privilege.
func (p postgres) argumentTypes(w *writer) (nulls []string) {
	for _, f := range slices.Concat(w.key, w.values, w.conditionFields(), []field{{Column: w.column}}) {
		if f.Column != nil {
			nulls = append(nulls, p.typedNull(w, f.Column))
		}
	}
	return nulls
}

func (p postgres) typedNull(w *writer, c *Column) string {
	return "(NULL::" + w.qualified(w.table) + ")." + p.quote(c.Name)
}

// Expressions

func (postgres) quote(name string) string { return enclose(name, `"`) }

func (postgres) escapedString(text string) string {
	return "E" + enclose(strings.ReplaceAll(text, `\`, `\\`), "'")
}

func (postgres) cast(value string, c *Column) string { return "CAST(" + value + " AS " + c.Type + ")" }

func (postgres) asText(value string) string { return "CAST(" + value + " AS text)" }

func (postgres) negate(value string) string { return "(-CAST(" + value + " AS numeric))" }

// sum casts the limit, because the amount would otherwise get the limit's type.
func (postgres) sum(limit, amount string) string { return "CAST(" + limit + " AS numeric) + " + amount }

func (p postgres) matches(value, pattern string) string { return p.asText(value) + " ~ " + pattern }

func (postgres) notDistinct(a, b string) string { return a + " IS NOT DISTINCT FROM " + b }

func (postgres) now() string { return "CURRENT_TIMESTAMP" }

// Facts

func (p postgres) encodeColumns(qualifier string, columns []*Column) string {
	names := make([]string, len(columns))
	for i, c := range columns {
		names[i] = qualifier + p.quote(c.Name)
	}
	return p.asText("json_build_array(" + strings.Join(names, ", ") + ")")
}

// hasSeveralSpellings is true for the types that bytea_output or TimeZone affects.
func (postgres) hasSeveralSpellings(c *Column) bool {
	return c.Type == "bytea" || c.Kind == Timestamp && strings.HasSuffix(c.Type, " with time zone")
}

func (p postgres) decode(encoded string, i int, c *Column) string {
	return p.cast("CAST("+encoded+" AS json) ->> "+strconv.Itoa(i), c)
}

func (p postgres) encodeNumbers(columns []*Column) string {
	values := make([]string, len(columns))
	for i, c := range columns {
		if values[i] = p.quote(c.Name); c.Kind == Float { // its text depends on extra_float_digits
			values[i] = "encode(float8send(" + values[i] + "), 'hex')"
		}
	}
	return p.asText("ROW(" + strings.Join(values, ", ") + ")")
}

func (postgres) concatenable(value string) string { return value }

// Holds

func (postgres) HoldTime(after time.Duration) string {
	return fmt.Sprintf("CURRENT_TIMESTAMP + INTERVAL '%.6f seconds'", after.Seconds())
}

func (postgres) useHold(h holdWriter, insert func(usedBy string) string) {
	const upsert = " ON CONFLICT (target, row_key, name, kind) DO UPDATE SET used_by = excluded.used_by WHERE hold.used_by IS NULL"
	h.require(insert(h.usedBy(""))+upsert+" AND "+h.hasSameKey("hold.recipe"), usedTwice)
}

func (postgres) encodesAsHex(*Column) bool { return false }

// splitKey returns the elements of a JSON array without their quotes, or nil.
func (postgres) splitKey(array string) (texts []string) {
	var elements []json.RawMessage
	if json.Unmarshal([]byte(array), &elements) != nil {
		return nil
	}
	for _, element := range elements {
		var text string
		if json.Unmarshal(element, &text) != nil {
			text = string(element)
		}
		texts = append(texts, text)
	}
	return texts
}

// conversions returns nothing, because the server converts a literal in the same way as it has converted the column.
func (postgres) conversions(*Column, string) []string { return nil }

// keyLiteral rejects what the server could not convert to an integer or a UUID, because that would fail the statement of a whole page.
func (postgres) keyLiteral(c *Column, value string) (literal string, ok bool) {
	ok = c.Kind != UUID || uuidBytes(strings.Trim(value, "{}")) != nil
	if c.Kind == Integer {
		whole, fraction, _ := strings.Cut(strings.TrimSpace(value), ".")
		value, ok = whole, decimalNumber.MatchString(whole) && strings.Trim(fraction, "0") == ""
	}
	return PostgreSQL.TextLiteral(value), ok
}

// Merged statements

func (postgres) mergedAmount() string { return "assent_amount" }

// merge builds a statement that takes its rows as arrays.
//
// The server may plan the statement while the table is nearly empty. Sequential scans are off, and the only remaining
// plan must be an index lookup for each key. So ANY prevents a hash join or merge join, and IS TRUE keeps the
// conditions from using other indexes.
func (p postgres) merge(w *writer, a action, s *MergedStatement) {
	var arrays, names, conditions []string
	addArray := func(column *Column, name string) {
		// The parameter becomes an array of the column's type. The NULL selects the base type of a domain.
		typed := "ARRAY[" + p.typedNull(w, column) + ", NULL]"
		arrays, names = append(arrays, fmt.Sprintf("coalesce($%d, %s)", len(arrays)+1, typed)), append(names, name)
	}
	for i, f := range w.key {
		addArray(f.Column, fmt.Sprint("assent_key", i+1))
		conditions = append(conditions, w.quote(f.Name)+" = ANY (ARRAY["+names[i]+"])")
	}
	if a.hasAmount {
		addArray(w.column, p.mergedAmount())
	}
	if len(a.conditions) > 0 {
		conditions = append(conditions, "("+strings.Join(a.conditions, " AND ")+") IS TRUE")
	}
	from := " FROM unnest(" + strings.Join(arrays, ", ") + ") WITH ORDINALITY assent_rows (" + strings.Join(names, ", ") + ", assent_position)"
	if !a.writes() {
		s.SQL = "SELECT assent_position" + from + " WHERE (SELECT TRUE FROM " + w.qualified(w.table) + w.where(nil, conditions...) + ")"
		return
	}
	// A trigger may have been created since the catalog was last read. 16 is the bit for UPDATE in tgtype.
	table := w.TextLiteral(w.qualified(w.table))
	conditions = append(conditions, "NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = "+table+
		"::regclass AND NOT tgisinternal AND tgenabled <> 'D' AND tgtype & 16 <> 0)")
	s.SQL = w.updateSet(a.assignments, false) + from + w.where(nil, conditions...) + " RETURNING assent_position"
}

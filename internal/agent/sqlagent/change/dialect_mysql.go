package change

import (
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// MySQL is the dialect of MySQL and MariaDB.
var MySQL = Dialect{mysql{}, behavior{convertsSilently: true, locksIndexEntries: true, utcSetting: "time_zone=%2B00:00", maxHeldDigits: 35}}

type mysql struct{}

func (mysql) Placeholder(int) string { return "?" }

func (mysql) ownTable(name string) string { return "assent_v1_" + name }

func (mysql) Scan(text string) iter.Seq[sqltext.Token] { return sqltext.MySQL(text) }

func (mysql) selectIf(condition string) string { return "SELECT 1 FROM DUAL WHERE " + condition }

func (mysql) forUpdate() string { return " FOR UPDATE" }

// skipDuplicates returns no clause, because INSERT IGNORE would hide other errors too.
func (mysql) skipDuplicates(*Table) string { return "" }

// argumentTypes returns nothing, because the agent writes arguments into the statement as literals.
func (mysql) argumentTypes(*writer) []string { return nil }

// Expressions

func (mysql) quote(name string) string { return enclose(name, "`") }

func (mysql) escapedString(text string) string {
	return "_utf8mb4 X'" + hex.EncodeToString([]byte(text)) + "'"
}

func (mysql) cast(value string, c *Column) string {
	to := "SIGNED"
	switch {
	case c.Kind == Decimal:
		to = fmt.Sprintf("DECIMAL(%d, %d)", c.Precision, c.Scale)
	case !c.encodesAsNumber():
		return value
	case c.Unsigned:
		to = "UNSIGNED"
	}
	return "CAST(" + value + " AS " + to + ")"
}

func (mysql) asText(value string) string { return value }

func (mysql) negate(value string) string { return "(0 - " + value + ")" }

func (mysql) sum(limit, amount string) string { return limit + " + " + amount }

func (mysql) matches(value, pattern string) string { return value + " REGEXP " + pattern }

func (mysql) notDistinct(a, b string) string { return a + " <=> " + b }

func (mysql) now() string { return "CURRENT_TIMESTAMP(6)" }

// Facts

func (c *Column) encodesAsNumber() bool { return c.isExactNumber() || c.Kind == Boolean }

func (m mysql) encodeColumns(qualifier string, columns []*Column) string {
	values := make([]string, len(columns))
	for i, c := range columns {
		name := qualifier + m.quote(c.Name)
		if values[i] = name + " + 0"; m.encodesAsHex(c) {
			values[i] = "HEX(CAST(" + name + " AS BINARY))"
		}
	}
	return "CONCAT_WS(',', " + strings.Join(values, ", ") + ")"
}

func (mysql) hasSeveralSpellings(*Column) bool { return false }

func (m mysql) decode(encoded string, i int, c *Column) string {
	value := fmt.Sprintf("SUBSTRING_INDEX(SUBSTRING_INDEX(%s, ',', %d), ',', -1)", encoded, i+1)
	if m.encodesAsHex(c) {
		return "UNHEX(" + value + ")"
	}
	return m.cast(value, c)
}

func (m mysql) encodeNumbers(columns []*Column) string {
	values := make([]string, len(columns))
	for i, c := range columns {
		values[i] = "COALESCE(CAST(" + m.quote(c.Name) + " AS CHAR), '')"
	}
	return "CAST(CONCAT_WS(',', " + strings.Join(values, ", ") + ") AS BINARY)"
}

func (mysql) concatenable(value string) string {
	return "CAST(CONVERT(" + value + " USING utf8mb4) AS BINARY)"
}

// Holds

func (mysql) HoldTime(after time.Duration) string {
	return fmt.Sprintf("UTC_TIMESTAMP(6) + INTERVAL %d MICROSECOND", after.Microseconds())
}

// useHold needs two statements, because the row count of the first would not tell a new hold from one that is in use.
func (mysql) useHold(h holdWriter, insert func(usedBy string) string) {
	h.require(fmt.Sprintf("%s ON DUPLICATE KEY UPDATE %s.kind = %[2]s.kind", insert("NULL"), h.HoldTable()), h.notFound())
	h.require(h.useIfFree(), usedTwice)
}

func (mysql) encodesAsHex(c *Column) bool { return !c.encodesAsNumber() }

func (mysql) splitKey(encoded string) []string { return strings.Split(encoded, ",") }

// conversions covers the changes of type that alter a key's bytes: between a binary UUID and its text, and from
// latin1 to UTF-8.
func (mysql) conversions(c *Column, value string) (converted []string) {
	if id := uuidBytes(value); c.Kind == UUID && id != nil {
		return []string{string(id)}
	}
	if c.Kind == Text && len(value) == uuidLength {
		converted = append(converted, fmt.Sprintf("%x-%x-%x-%x-%x", value[:4], value[4:6], value[6:8], value[8:10], value[10:]))
	}
	if text, err := charmap.Windows1252.NewDecoder().String(value); c.UTF8 && err == nil && !utf8.ValidString(value) {
		converted = append(converted, text)
	}
	return converted
}

func (mysql) keyLiteral(c *Column, value string) (literal string, ok bool) {
	if c.encodesAsNumber() {
		return value, decimalNumber.MatchString(value)
	}
	// MySQL would fail to compare a UTF-8 column with bytes that are not valid UTF-8.
	return fmt.Sprintf("UNHEX('%x')", value), !c.UTF8 || utf8.ValidString(value)
}

// Merged statements

func (mysql) mergedAmount() string { return rowAmount }

// merge builds templates for Expand.
func (mysql) merge(w *writer, a action, s *MergedStatement) {
	conditions := append([]string{anyRow}, a.conditions...)
	if s.SQL = w.query(nil, conditions...); a.writes() {
		s.SQL = w.updateSet(a.assignments, false) + w.where(nil, conditions...)
	}
	s.test = "SELECT " + rowPosition + " FROM " + w.qualified(w.table) + w.where(nil, conditions...)
}

// In a template, these stand for the condition that selects the rows, and for a row's amount and position.
var (
	anyRow      = argument("rows")
	rowAmount   = argument("amount")
	rowPosition = argument("position")
)

// Expand returns the statement for MySQL, given the literals of each row's key and amount. A statement that only tests
// returns one row if all rows pass, and otherwise no row.
func (s *MergedStatement) Expand(keys [][]string, amounts []string) string {
	if s.Writes {
		return s.expand(s.SQL, keys, amounts)
	}
	return fmt.Sprint(s.expand(s.SQL, keys, amounts), " HAVING count(*) = ", len(keys))
}

// ExpandPositions is like Expand for a query that returns the position of each row which the statement would not skip.
func (s *MergedStatement) ExpandPositions(keys [][]string, amounts []string) string {
	return s.expand(s.test, keys, amounts)
}

func (s *MergedStatement) expand(text string, keys [][]string, amounts []string) string {
	rows := make([]string, len(keys))
	for i, key := range keys {
		for j, column := range s.key {
			if j > 0 {
				rows[i] += " AND "
			}
			rows[i] += column + " = " + key[j]
		}
	}
	var out strings.Builder
	choose := func(value func(row int) string) {
		out.WriteString("CASE")
		for i, row := range rows {
			out.WriteString(" WHEN " + row + " THEN " + value(i))
		}
		out.WriteString(" END")
	}
	for i, part := range strings.Split(text, argumentDelimiter) {
		switch {
		case i%2 == 0:
			out.WriteString(part)
		case argument(part) == anyRow && len(s.key) == 1: // the server plans this faster
			out.WriteString(s.key[0] + " IN (" + strings.Join(slices.Concat(keys...), ", ") + ")")
		case argument(part) == anyRow:
			out.WriteString("(" + strings.Join(rows, " OR ") + ")")
		case argument(part) == rowPosition:
			choose(func(row int) string { return fmt.Sprint(row + 1) })
		case slices.ContainsFunc(amounts, func(amount string) bool { return amount != amounts[0] }):
			choose(func(row int) string { return amounts[row] })
		default:
			out.WriteString(amounts[0])
		}
	}
	return out.String()
}

package change

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Names and constants reach a statement only through quote and literal, and a client's values only as arguments.

var booleans = map[string]string{"true": "TRUE", "1": "TRUE", "false": "FALSE", "0": "FALSE"}

func (d Dialect) quote(name string) string {
	delimiter := `"`
	if d == MySQL {
		delimiter = "`"
	}
	return delimiter + strings.ReplaceAll(name, delimiter, delimiter+delimiter) + delimiter
}

// qualified includes the schema, so that no setting of the session can select another table.
func (d Dialect) qualified(t *Table) string { return d.quote(t.Schema) + "." + d.quote(t.Name) }

// typedNulls returns the change's part of Derived.ArgumentTypes. Unlike the columns themselves, it needs no privilege.
func (d Dialect) typedNulls(ch *change) (nulls []string) {
	if d != PostgreSQL {
		return nil
	}
	for _, f := range slices.Concat(ch.key, ch.values, ch.conditionFields(), []field{{Column: ch.column}}) {
		if f.Column != nil {
			nulls = append(nulls, "(NULL::"+d.qualified(ch.table)+")."+d.quote(f.Name))
		}
	}
	return nulls
}

// literal returns a constant that the column admits. It means the same whether or not backslashes are escapes.
func (d Dialect) literal(c *Column, value constant) string {
	quoted := "'" + strings.ReplaceAll(value.text, "'", "''") + "'"
	switch {
	case !value.set:
		return "NULL"
	case c.isExactNumber() && parseNumber(value.text) != nil:
		return format(parseNumber(value.text))
	case c.mayBeFlag():
		return booleans[strings.ToLower(value.text)]
	case !strings.Contains(value.text, `\`):
		return quoted
	case d == MySQL:
		return "_utf8mb4 X'" + hex.EncodeToString([]byte(value.text)) + "'"
	}
	return "E" + strings.ReplaceAll(quoted, `\`, `\\`)
}

// argumentDelimiter surrounds a parameter's name in a statement that is being built. No name or constant can contain it.
const argumentDelimiter = "\x00"

func argument(param string) string { return argumentDelimiter + param + argumentDelimiter }

// value returns an operand for a column.
func (d Dialect) value(c *Column, o operand) string {
	text := argument(o.param)
	if o.param == "" {
		text = d.literal(c, o.constant)
	}
	switch {
	case c.Binary:
		return "UNHEX(REPLACE(" + text + ", '-', ''))"
	case o.negated && d == PostgreSQL:
		return "(-CAST(" + text + " AS numeric))"
	case o.negated:
		return "(0 - " + text + ")"
	}
	return text
}

// stored is value for a new row. It also takes a string as the bytes of a bit(1), or of a binary(16) if it is too short for a UUID.
func (d Dialect) stored(f field) string {
	if !f.takesBytes() || f.param == "" {
		return d.value(f.Column, f.operand)
	}
	raw := argument(f.param)
	if f.isBit() { // the argument is JSON text, unless another column has narrowed its type
		return "CASE TRIM(LEADING X'00' FROM CAST(JSON_UNQUOTE(CONCAT(" + raw + ")) AS BINARY)) " +
			"WHEN 'true' THEN 1 WHEN '1' THEN 1 WHEN X'01' THEN 1 WHEN 'false' THEN 0 WHEN '0' THEN 0 WHEN '' THEN 0 END"
	}
	return "CASE WHEN " + hasUUIDLength(raw) + " THEN " + d.value(f.Column, f.operand) + " ELSE CAST(" + raw + " AS BINARY) END"
}

func hasUUIDLength(text string) string { return "LENGTH(" + text + ") IN (32, 36)" }

// cast converts a value to the type of a column. On MySQL, it converts only to numbers.
func (d Dialect) cast(value string, c *Column) string {
	var to string
	switch {
	case d == PostgreSQL:
		to = c.Type
	case c.Kind == Decimal:
		to = fmt.Sprintf("DECIMAL(%d, %d)", c.Precision, c.Scale)
	case c.Kind != Integer && c.Kind != Boolean:
		return value
	case c.Unsigned:
		to = "UNSIGNED"
	default:
		to = "SIGNED"
	}
	return "CAST(" + value + " AS " + to + ")"
}

func (d Dialect) now() string {
	if d == MySQL {
		return "CURRENT_TIMESTAMP(6)"
	}
	return "CURRENT_TIMESTAMP"
}

// TextLiteral returns a string as SQL.
func (d Dialect) TextLiteral(text string) string {
	return d.literal(&Column{Kind: Text}, constant{text, true})
}

// asText gives an argument a type where PostgreSQL could not infer one.
func (d Dialect) asText(value string) string {
	if d == MySQL {
		return value
	}
	return "CAST(" + value + " AS text)"
}

// selectIf returns a query that has one row if a condition holds.
func (d Dialect) selectIf(condition string) string {
	if d == MySQL {
		return "SELECT 1 FROM DUAL WHERE " + condition
	}
	return "SELECT 1 WHERE " + condition
}

// equals returns the condition that a column has a value, which may be NULL.
func (d Dialect) equals(c *Column, o operand) string {
	if o.param == "" && !o.set {
		return d.quote(c.Name) + " IS NULL"
	}
	return d.quote(c.Name) + " = " + d.value(c, o)
}

// statement is a statement that must change or return a number of rows.
type statement struct {
	sql      string
	args     []string
	rows     int
	isRead   bool // the client gets its rows
	tolerant bool // it succeeds with any other number of rows too
	refusal
}

// refusal is what a reserve answers if a statement has another number of rows.
type refusal struct{ code, message string }

// statement replaces the arguments in text with placeholders. It expects one row.
func (d Dialect) statement(text string, otherwise refusal) statement {
	s := statement{rows: 1, refusal: otherwise}
	parts := strings.Split(text, argumentDelimiter)
	for i := 1; i < len(parts); i += 2 {
		s.args = append(s.args, parts[i])
		parts[i] = "?"
		if d == PostgreSQL {
			parts[i] = "$" + strconv.Itoa(len(s.args))
		}
	}
	s.sql = strings.Join(parts, "")
	return s
}

// tolerant returns a statement of a confirm or cancel that usually changes the number of rows, but need not.
func (d Dialect) tolerant(text string, rows int) statement {
	s := d.statement(text, refusal{})
	s.rows, s.tolerant = rows, true
	return s
}

// anyNumber is statement.rows for a result of anyRows.
const anyNumber = -1

// anyRows returns a write for which no number of rows is unusual.
func (d Dialect) anyRows(text string) statement { return d.tolerant(text, anyNumber) }

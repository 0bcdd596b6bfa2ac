package change

import "strings"

// Names and constants reach a statement only through quote and literal, and a client's values only as arguments.

var booleans = map[string]string{"true": "TRUE", "1": "TRUE", "false": "FALSE", "0": "FALSE"}

// enclose puts text between quotes, and doubles the quotes within it.
func enclose(text, quote string) string {
	return quote + strings.ReplaceAll(text, quote, quote+quote) + quote
}

// qualified returns a table's quoted name with its schema, so that no setting of the session can select another table.
// Only the printed form may omit the schema.
func (w *writer) qualified(t *Table) string {
	if w.omitsSchemaOf(t) {
		return w.quote(t.Name)
	}
	return w.quote(t.Schema) + "." + w.quote(t.Name)
}

// omitsSchemaOf reports whether the printed form leaves a table's schema to the session. A parent table that the file
// does not name is treated like its child table, if both are in the same schema.
func (w *writer) omitsSchemaOf(t *Table) bool {
	if w.file == nil || !w.file.omitsSchemas {
		return false
	}
	named := w.change
	if others := w.file.onTable(t); !t.is(w.table) && len(others) > 0 {
		named = others[0]
	}
	return named.declaration.table.Schema == "" && named.table.Schema == t.Schema
}

// literal returns a constant as SQL. The column must admit the constant. The result means the same whether or not
// backslashes are escapes.
func (d Dialect) literal(c *Column, value constant) string {
	switch {
	case !value.set:
		return "NULL"
	case c.isExactNumber() && parseNumber(value.text) != nil:
		return format(parseNumber(value.text))
	case c.mayBeFlag():
		return booleans[strings.ToLower(value.text)]
	case !strings.Contains(value.text, `\`):
		return enclose(value.text, "'")
	}
	return d.escapedString(value.text)
}

// argumentDelimiter surrounds a parameter's name in a statement that is being built. No name or constant can contain it.
const argumentDelimiter = "\x00"

func argument(param string) string { return argumentDelimiter + param + argumentDelimiter }

// value returns an operand as SQL, in the form that the column needs.
func (d Dialect) value(c *Column, o operand) string {
	text := argument(o.param)
	if o.param == "" {
		text = d.literal(c, o.constant)
	}
	switch {
	case c.Binary:
		return "UNHEX(REPLACE(" + text + ", '-', ''))"
	case o.negated:
		return d.negate(text)
	}
	return text
}

// TextLiteral returns a string as SQL.
func (d Dialect) TextLiteral(text string) string {
	return d.literal(&Column{Kind: Text}, constant{text, true})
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
	implied  bool // see Traits
	refusal
}

// refusal is the code and message with which a reserve refuses if a statement has an unexpected number of rows.
type refusal struct{ code, message string }

// statement replaces the arguments in text with placeholders. It expects one row.
func (d Dialect) statement(text string, otherwise refusal) statement {
	s := statement{rows: 1, refusal: otherwise}
	parts := strings.Split(text, argumentDelimiter)
	for i := 1; i < len(parts); i += 2 {
		s.args = append(s.args, parts[i])
		parts[i] = d.Placeholder(len(s.args))
	}
	s.sql = strings.Join(parts, "")
	return s
}

// tolerant returns a statement of a confirm or cancel that usually changes the given number of rows, but also succeeds
// with any other number.
func (d Dialect) tolerant(text string, rows int) statement {
	s := d.statement(text, refusal{})
	s.rows, s.tolerant = rows, true
	return s
}

// anyNumber is statement.rows for a result of anyRows.
const anyNumber = -1

// anyRows returns a write or a locking query for which no number of rows is unusual.
func (d Dialect) anyRows(text string) statement { return d.tolerant(text, anyNumber) }

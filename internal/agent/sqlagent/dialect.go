package sqlagent

import (
	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// Dialect selects a database's syntax for quoted text and comments.
type Dialect int

// The dialects.
const (
	PostgreSQL Dialect = iota
	MySQL
)

// ofChanges returns the corresponding dialect of package change, which scans and writes SQL.
func (d Dialect) ofChanges() change.Dialect {
	if d == MySQL {
		return change.MySQL
	}
	return change.PostgreSQL
}

// region is the lexical class of a byte in an SQL statement: code, quoted text, a line comment or a block comment.
// Quoted text includes both string literals and quoted identifiers.
type region uint8

const (
	inCode region = iota
	inQuotes
	inLineComment
	inBlockComment
)

var regionOf = map[sqltext.Kind]region{
	sqltext.String: inQuotes, sqltext.QuotedName: inQuotes, sqltext.LineComment: inLineComment, sqltext.BlockComment: inBlockComment,
}

// regions returns the region of each byte of sql, and one more element for the end of sql. That last element is inCode,
// unless sql ends inside quoted text or a comment.
func (d Dialect) regions(sql string) []region {
	regions := make([]region, len(sql)+1)
	for t := range d.ofChanges().Scan(sql) {
		in, end := regionOf[t.Kind], t.Offset+len(t.Text)
		if t.Open {
			end++
		}
		for i := t.Offset; i < end; i++ {
			regions[i] = in
		}
	}
	return regions
}

// code returns sql with spaces in place of its quoted text and comments.
func (d Dialect) code(sql string) []byte {
	code := []byte(sql)
	for i, in := range d.regions(sql)[:len(code)] {
		if in != inCode {
			code[i] = ' '
		}
	}
	return code
}

func (d Dialect) beginsLineComment(sql string) bool {
	for first := range d.ofChanges().Scan(sql) {
		return first.Kind == sqltext.LineComment
	}
	return false
}

package sqlagent

import (
	"regexp"
	"strings"
)

// Dialect selects a database's syntax for quoted text and comments.
type Dialect int

// The dialects.
const (
	PostgreSQL Dialect = iota
	MySQL
)

// region is the lexical class of a byte in an SQL statement: code, quoted text, a line comment or a block comment.
// Quoted text includes both string literals and quoted identifiers.
type region uint8

const (
	inCode region = iota
	inQuotes
	inLineComment
	inBlockComment
)

var (
	// Each pattern matches one token at the start of the text that remains to be scanned.
	plainQuotes    = regexp.MustCompile("^(?:'[^']*'|\"[^\"]*\"|`[^`]*`)")
	escapingQuotes = regexp.MustCompile(`^(?s:'(?:[^'\\]|\\.|'')*'|"(?:[^"\\]|\\.)*"|` + "`[^`]*`)")
	dollarTag      = regexp.MustCompile(`^\$(?:[\pL_][\pL\d_]*)?\$`)
	word           = regexp.MustCompile(`^[\pL_][\pL\d_$]*`)
)

// regions returns the region of each byte of sql, and one more element for the end of sql. That last element is inCode,
// unless sql ends inside quoted text or a comment.
func (d Dialect) regions(sql string) []region {
	regions := make([]region, 0, len(sql)+1)
	for len(regions) < len(sql) {
		rest := sql[len(regions):]
		in, length := d.firstRegion(rest)
		if length < 0 {
			length = len(rest) + 1
		}
		for range length {
			regions = append(regions, in)
		}
	}
	return append(regions, inCode)[:len(sql)+1]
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

// firstRegion returns the region of the token at the start of sql, and the token's length in bytes. The length is
// negative if the token is quoted text or a comment that is still open at the end of sql.
func (d Dialect) firstRegion(sql string) (in region, length int) {
	quoted := func(pattern *regexp.Regexp, from int) (region, int) {
		if text := pattern.FindString(sql[from:]); text != "" {
			return inQuotes, from + len(text)
		}
		return inQuotes, -1
	}
	switch {
	case d.beginsLineComment(sql):
		return inLineComment, strings.IndexByte(sql, '\n')
	case strings.HasPrefix(sql, "/*"):
		return inBlockComment, d.blockCommentLength(sql)
	case d == MySQL && strings.ContainsAny(sql[:1], "'\"`"):
		return quoted(escapingQuotes, 0)
	case d == MySQL:
	case sql[0] == '\'', sql[0] == '"':
		return quoted(plainQuotes, 0)
	case strings.HasPrefix(sql, "e'"), strings.HasPrefix(sql, "E'"):
		return quoted(escapingQuotes, 1)
	case dollarTag.MatchString(sql):
		tag := dollarTag.FindString(sql)
		body, _, closed := strings.Cut(sql[len(tag):], tag)
		if !closed {
			return inQuotes, -1
		}
		return inQuotes, len(body) + 2*len(tag)
	}
	return inCode, max(len(word.FindString(sql)), 1)
}

func (d Dialect) beginsLineComment(sql string) bool {
	rest, dashes := strings.CutPrefix(sql, "--")
	if d == MySQL {
		return dashes && (rest == "" || rest[0] <= ' ') || strings.HasPrefix(sql, "#")
	}
	return dashes
}

func (d Dialect) blockCommentLength(sql string) int {
	for i, depth := 2, 1; i+2 <= len(sql); i++ {
		switch pair := sql[i : i+2]; {
		case pair == "*/" && depth == 1:
			return i + 2
		case pair == "*/":
			i, depth = i+1, depth-1
		case pair == "/*" && d == PostgreSQL:
			i, depth = i+1, depth+1
		}
	}
	return -1
}

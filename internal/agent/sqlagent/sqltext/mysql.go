package sqltext

import (
	"iter"
	"regexp"
	"strings"
)

// MySQL returns the tokens of sql, as MySQL and MariaDB read them with the default sql_mode. Text in double quotes is a
// QuotedName, because it is one with ANSI_QUOTES.
func MySQL(sql string) iter.Seq[Token] { return scan(sql, mysqlToken) }

// fractional matches the numbers that a keyword can follow without a space, as in 1.5INTO. After digits alone,
// letters continue a name.
var fractional = regexp.MustCompile(`^(?:(?:\d+\.\d*|\.\d+)(?:[eE][+-]?\d+)?|\d+[eE][+-]?\d+)`)

func mysqlToken(sql string, last Token, adjacent bool) Token {
	switch c := sql[0]; {
	case isSpace(c):
		return Token{Kind: Space, Text: prefix(sql, isSpace)}
	case c == '#', strings.HasPrefix(sql, "--") && (len(sql) == 2 || isSpace(sql[2]) || sql[2] == 0x7f):
		return lineComment(sql, "\n") // a carriage return does not end the comment
	case strings.HasPrefix(sql, "/*"):
		return blockComment(sql, false)
	case c == '\'':
		return quoted(String, sql, 0, true)
	case c == '"', c == '`':
		return quoted(QuotedName, sql, 0, c == '"')
	case strings.HasPrefix(sql, "@@"):
		return Token{Kind: Variable, Text: "@@" + prefix(sql[2:], isWordByte)}
	case c == '.' && adjacent && (last.Kind == Word || strings.HasPrefix(last.Text, "`")): // a qualified name
	case last.Text != "." && (c == '.' || isDigit(c)) && fractional.MatchString(sql):
		return Token{Kind: Number, Text: fractional.FindString(sql)}
	case isWordByte(c):
		return Token{Kind: Word, Text: prefix(sql, isWordByte)}
	}
	return Token{Kind: Symbol, Text: sql[:1]}
}

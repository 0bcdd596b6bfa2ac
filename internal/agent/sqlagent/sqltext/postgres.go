package sqltext

import (
	"iter"
	"strings"
)

// PostgreSQL returns the tokens of sql, as the server reads them with standard_conforming_strings on.
func PostgreSQL(sql string) iter.Seq[Token] { return scan(sql, postgresToken) }

func postgresToken(sql string, _ Token, _ bool) Token {
	switch c := sql[0]; {
	case isSpace(c):
		return Token{Kind: Space, Text: prefix(sql, isSpace)}
	case strings.HasPrefix(sql, "--"):
		return lineComment(sql, "\r\n")
	case strings.HasPrefix(sql, "/*"):
		return blockComment(sql, true)
	case c == '\'':
		return quoted(String, sql, 0, false)
	case strings.HasPrefix(sql, "e'"), strings.HasPrefix(sql, "E'"):
		return quoted(String, sql, 1, true)
	case c == '"':
		return quoted(QuotedName, sql, 0, false)
	case c == '$':
		return dollarQuoted(sql)
	case isDigit(c):
		return Token{Kind: Number, Text: prefix(sql, func(c byte) bool { return isDigit(c) || c == '.' })}
	case isLetter(c):
		return Token{Kind: Word, Text: prefix(sql, isWordByte)}
	}
	return Token{Kind: Symbol, Text: sql[:1]}
}

// dollarQuoted returns a string such as $tag$text$tag$, or else the dollar sign alone, as in $1.
func dollarQuoted(sql string) Token {
	name := prefix(sql[1:], func(c byte) bool { return isLetter(c) || isDigit(c) })
	rest, isTag := strings.CutPrefix(sql[1+len(name):], "$")
	if !isTag || name != "" && isDigit(name[0]) {
		return Token{Kind: Symbol, Text: sql[:1]}
	}
	_, behind, closed := strings.Cut(rest, "$"+name+"$")
	return Token{Kind: String, Text: sql[:len(sql)-len(behind)], Open: !closed}
}

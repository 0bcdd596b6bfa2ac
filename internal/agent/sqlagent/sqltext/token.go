// Package sqltext splits SQL into tokens as the servers do. It has the only scanner for each dialect, so that all of an agent
// agrees on where quoted text and comments end.
//
// The tokens of a text cover all of its bytes. A scanner never fails: text that the server would reject still has tokens.
package sqltext

import (
	"iter"
	"strings"
)

// Kind is the lexical class of a token.
type Kind uint8

// The kinds of tokens.
const (
	Space       Kind = iota
	LineComment      // without the end of its line
	BlockComment
	String
	QuotedName
	Word     // a keyword or an unquoted name; on MySQL, also an integer
	Number   // any other number
	Variable // a system variable of MySQL, as in @@time_zone
	Symbol   // any other single byte
)

// Token is a part of a text.
type Token struct {
	Text   string // as it is written, with any quotes
	Offset int    // in bytes
	Kind   Kind
	// Open is true for quoted text or a comment that has not ended at the end of the text.
	Open bool
	// EscapesQuote is true for quoted text in which a backslash escapes its own kind of quote.
	EscapesQuote bool
}

// IsComment reports whether the token is a comment of either kind.
func (t Token) IsComment() bool { return t.Kind == LineComment || t.Kind == BlockComment }

// Unquoted returns the text between a token's first and last byte, with each doubled quote reduced to one. It leaves
// backslashes alone.
func (t Token) Unquoted() string {
	quote := t.Text[:1]
	return strings.ReplaceAll(t.Text[1:max(len(t.Text)-1, 1)], quote+quote, quote)
}

// scan returns the tokens of sql. first returns the token at the start of rest, which is not empty. last is the previous token
// other than a space or comment, and adjacent is true if rest follows that token directly.
func scan(sql string, first func(rest string, last Token, adjacent bool) Token) iter.Seq[Token] {
	return func(yield func(Token) bool) {
		var last Token
		for offset := 0; offset < len(sql); {
			t := first(sql[offset:], last, last.Offset+len(last.Text) == offset)
			t.Offset, offset = offset, offset+len(t.Text)
			if !yield(t) {
				return
			}
			if t.Kind != Space && !t.IsComment() {
				last = t
			}
		}
	}
}

// quoted returns the token whose opening quote is sql[start]. If escapes is set, a backslash escapes the next byte.
func quoted(kind Kind, sql string, start int, escapes bool) Token {
	t, quote := Token{Kind: kind}, sql[start]
	for i := start + 1; i < len(sql); i++ {
		followedByQuote := i+1 < len(sql) && sql[i+1] == quote
		switch {
		case sql[i] == '\\' && escapes:
			t.EscapesQuote = t.EscapesQuote || followedByQuote
			i++
		case sql[i] != quote:
		case followedByQuote:
			i++
		default:
			t.Text = sql[:i+1]
			return t
		}
	}
	t.Text, t.Open = sql, true
	return t
}

// lineComment returns the comment that runs up to any of the bytes in ends.
func lineComment(sql, ends string) Token {
	if n := strings.IndexAny(sql, ends); n >= 0 {
		return Token{Kind: LineComment, Text: sql[:n]}
	}
	return Token{Kind: LineComment, Text: sql, Open: true}
}

// blockComment returns the comment that begins with /*.
func blockComment(sql string, nests bool) Token {
	for i, depth := len("/*"), 1; i+2 <= len(sql); i++ {
		switch pair := sql[i : i+2]; {
		case pair == "*/" && depth == 1:
			return Token{Kind: BlockComment, Text: sql[:i+2]}
		case pair == "*/":
			i, depth = i+1, depth-1
		case pair == "/*" && nests:
			i, depth = i+1, depth+1
		}
	}
	return Token{Kind: BlockComment, Text: sql, Open: true}
}

// prefix returns the longest prefix of sql in which every byte satisfies belongs.
func prefix(sql string, belongs func(byte) bool) string {
	n := 0
	for n < len(sql) && belongs(sql[n]) {
		n++
	}
	return sql[:n]
}

func isSpace(c byte) bool { return c <= ' ' }

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isLetter(c byte) bool { return c >= 0x80 || c == '_' || c|0x20 >= 'a' && c|0x20 <= 'z' }

func isWordByte(c byte) bool { return isLetter(c) || isDigit(c) || c == '$' }

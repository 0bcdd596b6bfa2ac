package mysql

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// The agent must split a statement into the same tokens as the server, or it could take quoted text for a
// placeholder. A few constructs depend on sql_mode or on the server's version. They are rejected, so that every
// accepted statement has only one reading.
var (
	errExecutableComment = errors.New("executable comments (/*! … */ and /*M! … */) are not allowed: write their contents as plain SQL")
	errEscapedQuote      = errors.New("a backslash before a quote depends on sql_mode (NO_BACKSLASH_ESCAPES): " +
		"double the quote instead, or pass the text in args")
	errUnterminated   = errors.New("a quote or comment is not closed")
	errStrayCharacter = errors.New(`[ and \ are not allowed outside quotes: quote names with backticks, and write NULL for \N`)
)

type tokenKind uint8

const (
	tokenEnd    tokenKind = iota // past either end of the statement
	tokenWord                    // a keyword or an unquoted name
	tokenName                    // a quoted name, or a word that follows a dot
	tokenValue                   // a string, a number with a fraction or exponent, or a system variable
	tokenSymbol                  // any other single character
)

type token struct {
	kind   tokenKind
	text   string // without the quotes of a name
	offset int
}

// is reports whether the token is one of the given keywords or symbols.
func (t token) is(texts ...string) bool {
	return (t.kind == tokenWord || t.kind == tokenSymbol) && slices.ContainsFunc(texts, func(text string) bool {
		return len(text) == len(t.text) && strings.EqualFold(text, t.text)
	})
}

func (t token) isName() bool { return t.kind == tokenWord || t.kind == tokenName }

type tokens []token

// at returns the token at index i, which may be out of range.
func (ts tokens) at(i int) token {
	if i < 0 || i >= len(ts) {
		return token{}
	}
	return ts[i]
}

// closing returns the index of the parenthesis that closes the one at index open, or len(ts).
func (ts tokens) closing(open int) int {
	depth := 0
	for i := open; i < len(ts); i++ {
		switch {
		case ts[i].is("("):
			depth++
		case ts[i].is(")"):
			depth--
			if depth == 0 {
				return i
			}
		}
	}
	return len(ts)
}

// find returns the index of the first of the keywords that is outside parentheses, or -1.
func (ts tokens) find(keywords ...string) int {
	for i := 0; i < len(ts); i++ {
		switch {
		case ts[i].is("("):
			i = ts.closing(i)
		case ts[i].is(keywords...):
			return i
		}
	}
	return -1
}

// tokenize splits SQL into tokens and drops comments. It returns the first construct that is not allowed as an
// error, but reads to the end regardless, as the default sql_mode does.
func tokenize(sql string) (ts tokens, problem error) {
	ts = make(tokens, 0, 32)
	for scanned := range sqltext.MySQL(sql) {
		problem = cmp.Or(problem, checkToken(scanned))
		t := token{kind: tokenSymbol, text: scanned.Text, offset: scanned.Offset}
		switch scanned.Kind {
		case sqltext.Space, sqltext.LineComment, sqltext.BlockComment:
			continue
		case sqltext.QuotedName:
			t.kind, t.text = tokenName, cmp.Or(scanned.Unquoted(), t.text)
		case sqltext.String, sqltext.Number, sqltext.Variable:
			t.kind = tokenValue
		case sqltext.Word:
			if t.kind = tokenWord; ts.at(len(ts) - 1).is(".") {
				t.kind = tokenName
			}
		case sqltext.Symbol:
		}
		ts = append(ts, t)
	}
	return ts, problem
}

// checkToken returns why a token is not allowed, or nil.
func checkToken(t sqltext.Token) error {
	switch {
	case strings.HasPrefix(t.Text, "/*!"), strings.HasPrefix(t.Text, "/*M!"):
		return errExecutableComment
	case t.EscapesQuote:
		return errEscapedQuote
	case t.Open && t.Kind != sqltext.LineComment:
		return errUnterminated
	case t.Text == "[", t.Text == `\`: // MariaDB's MSSQL mode quotes names with brackets
		return errStrayCharacter
	}
	return nil
}

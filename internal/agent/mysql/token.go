package mysql

import (
	"errors"
	"regexp"
	"slices"
	"strings"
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

// fractional matches the numbers that a keyword can follow without a space, as in 1.5INTO. After digits alone,
// letters continue a name.
var fractional = regexp.MustCompile(`^(?:(?:\d+\.\d*|\.\d+)(?:[eE][+-]?\d+)?|\d+[eE][+-]?\d+)`)

// tokenize splits SQL into tokens and drops comments. It returns the first construct that is not allowed as an
// error, but reads to the end regardless, as the default sql_mode does.
func tokenize(sql string) (ts tokens, problem error) {
	note := func(err error) {
		if problem == nil {
			problem = err
		}
	}
	ts = make(tokens, 0, 32)
	for i := 0; i < len(sql); {
		rest, c := sql[i:], sql[i]
		t, n := token{kind: tokenSymbol, offset: i}, 1
		afterDot := ts.at(len(ts) - 1).is(".")
		switch {
		case c <= ' ':
			i++
			continue
		case c == '#', strings.HasPrefix(rest, "--") && (len(rest) == 2 || rest[2] <= ' ' || rest[2] == 0x7f):
			line, _, _ := strings.Cut(rest, "\n") // a carriage return does not end the comment
			i += len(line)
			continue
		case strings.HasPrefix(rest, "/*"):
			comment, _, closed := strings.Cut(rest[2:], "*/") // comments do not nest
			if strings.HasPrefix(comment, "!") || strings.HasPrefix(comment, "M!") {
				note(errExecutableComment)
			}
			if !closed {
				note(errUnterminated)
			}
			i += len(comment) + len("/**/")
			continue
		case c == '\'', c == '"', c == '`':
			var err error
			n, err = quotedLength(rest)
			note(err)
			t.kind = tokenValue
			if c != '\'' { // with ANSI_QUOTES, "…" is a name
				t.kind, t.text = tokenName, strings.ReplaceAll(rest[1:max(n-1, 1)], rest[:1]+rest[:1], rest[:1])
			}
		case strings.HasPrefix(rest, "@@"):
			t.kind, n = tokenValue, 2+wordLength(rest[2:])
		case c == '[', c == '\\': // MariaDB's MSSQL mode quotes names with brackets
			note(errStrayCharacter)
		case c == '.' && i > 0 && (isWordByte(sql[i-1]) || sql[i-1] == '`') && ts.at(len(ts)-1).isName(): // a qualified name
		case !afterDot && (c == '.' || isDigit(c)) && fractional.MatchString(rest):
			t.kind, n = tokenValue, len(fractional.FindString(rest))
		case isWordByte(c):
			t.kind, n = tokenWord, wordLength(rest)
			if afterDot {
				t.kind = tokenName
			}
		}
		if t.text == "" {
			t.text = rest[:n]
		}
		ts = append(ts, t)
		i += n
	}
	return ts, problem
}

// quotedLength returns the length of the quoted text at the start of sql.
func quotedLength(sql string) (n int, problem error) {
	quote := sql[0]
	for i := 1; i < len(sql); i++ {
		followedByQuote := i+1 < len(sql) && sql[i+1] == quote
		switch {
		case sql[i] == '\\' && quote != '`':
			if followedByQuote {
				problem = errEscapedQuote
			}
			i++
		case sql[i] != quote:
		case followedByQuote:
			i++
		default:
			return i + 1, problem
		}
	}
	if problem == nil {
		problem = errUnterminated
	}
	return len(sql), problem
}

func wordLength(sql string) int {
	n := 0
	for n < len(sql) && isWordByte(sql[n]) {
		n++
	}
	return n
}

func isWordByte(c byte) bool {
	return c >= 0x80 || c == '_' || c == '$' || isDigit(c) || c|0x20 >= 'a' && c|0x20 <= 'z'
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

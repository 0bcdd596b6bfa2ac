package change

import (
	"regexp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// This file reads expressions as the servers print them. An expression that it does not recognize never counts as a bound.

type token struct {
	text   string // without quotes
	quote  byte   // 0 if it has none
	isName bool
}

func (t token) is(words ...string) bool {
	return t.quote == 0 && slices.ContainsFunc(words, func(w string) bool { return strings.EqualFold(w, t.text) })
}

type expression []token

// tokenize drops spaces, and joins the characters of an operator.
func (d Dialect) tokenize(text string) (e expression) {
	var previous sqltext.Token
	for t := range d.Scan(text) {
		switch quoted := t.Kind == sqltext.String || t.Kind == sqltext.QuotedName; {
		case t.Kind == sqltext.Space:
		case t.Kind == sqltext.Symbol && previous.Kind == sqltext.Symbol && operatorPair.MatchString(previous.Text+t.Text):
			e[len(e)-1].text += t.Text
		case t.Open || t.IsComment():
			e = append(e, token{text: unreadable})
		case quoted:
			e = append(e, token{t.Unquoted(), t.Text[0], t.Kind == sqltext.QuotedName})
		default:
			e = append(e, token{text: t.Text, isName: t.Kind == sqltext.Word && !decimalNumber.MatchString(t.Text)})
		}
		previous = t
	}
	return e
}

// operatorPair matches two adjacent characters of one operator.
var operatorPair = regexp.MustCompile(`^(?:::|[<>=!]{2})$`)

// unreadable stands for text that a server should not have printed. Such text may hide any column.
const unreadable = "'"

// mentions reports whether the expression may use a column.
func (e expression) mentions(column string) bool {
	for i, t := range e {
		wholeRow := t.is("*") && i > 0 && e[i-1].is(".")
		if t.isName && strings.EqualFold(t.text, column) || wholeRow || t.is(unreadable) {
			return true
		}
	}
	return false
}

// outside returns the positions of the given words outside parentheses.
func (e expression) outside(words ...string) (positions []int) {
	depth := 0
	for i, t := range e {
		if t.is(")") {
			depth--
		}
		if depth == 0 && t.is(words...) {
			positions = append(positions, i)
		}
		if t.is("(") {
			depth++
		}
	}
	return positions
}

func (e expression) split(word string) (parts []expression) {
	from := 0
	for _, at := range e.outside(word) {
		parts, from = append(parts, e[from:at]), at+1
	}
	return append(parts, e[from:])
}

// bare removes the parentheses around the expression, and the given casts.
func (e expression) bare(casts ...string) expression {
	for {
		switch n := len(e); {
		case n > 2 && e[n-2].is("::") && e[n-1].is(casts...):
			e = e[:n-2]
		case n > 2 && e[0].is("(") && slices.Equal(e.outside(")"), []int{n - 1}):
			e = e[1 : n-1]
		default:
			return e
		}
	}
}

// name returns the column that the expression consists of, or "". It ignores the casts that the servers add themselves.
func (e expression) name() string {
	if e = e.bare("numeric", "bigint"); len(e) == 1 && e[0].isName {
		return e[0].text
	}
	return ""
}

// number returns the number that the expression consists of, or "".
func (e expression) number() string {
	switch e = e.bare("numeric", "bigint", "integer"); {
	case len(e) == 1 && !e[0].isName && decimalNumber.MatchString(e[0].text):
		return e[0].text
	case len(e) > 1 && e[0].is("-"):
		if n := e[1:].number(); n != "" && n[0] != '-' {
			return "-" + n
		}
	}
	return ""
}

// bound is a number or a column that a value must not pass.
type bound struct {
	number, column string
	strict         bool // the value must not reach it either
}

// direction is how a confirm or cancel may move a column.
type direction int

const (
	upward     direction = iota
	towardZero           // from a positive value, and not beyond 0
)

// bounds reports whether a condition that is true stays true when the column moves in the given direction. It also
// returns the condition's bounds in the opposite direction, if they always apply and are a plain number or column.
func (e expression) bounds(column string, moves direction) (bounds []bound, ok bool) {
	if e = e.bare().withoutBetween(); !e.mentions(column) {
		return nil, true
	}
	if len(e.outside("CASE", "XOR", "BETWEEN")) > 0 { // splitting at AND and OR would misread these
		return nil, false
	}
	for _, word := range []string{"OR", "AND"} {
		parts := e.split(word)
		if len(parts) == 1 {
			continue
		}
		for _, part := range parts {
			more, ok := part.bounds(column, moves)
			if !ok {
				return nil, false
			}
			if word == "AND" {
				bounds = append(bounds, more...)
			}
		}
		return bounds, true
	}
	return e.comparison(column, moves)
}

// withoutBetween rewrites the condition name BETWEEN x AND y as two comparisons. It returns any other condition unchanged.
func (e expression) withoutBetween() expression {
	at := e.outside("BETWEEN", "AND", "OR", "XOR", "NOT", "CASE")
	if len(at) != 2 || at[0] != 1 || !e[1].is("BETWEEN") || !e[at[1]].is("AND") {
		return e
	}
	return slices.Concat(expression{e[0], {text: ">="}}, e[2:at[1]+1], expression{e[0], {text: "<="}}, e[at[1]+1:])
}

// comparison implements bounds for a condition without AND and OR.
func (e expression) comparison(column string, moves direction) (bounds []bound, ok bool) {
	at := e.outside("<", "<=", ">", ">=", "=", "<>", "!=", "<=>", "IS", "IN", "LIKE")
	if len(at) != 1 {
		return nil, false
	}
	own, operator, other := e[:at[0]], e[at[0]], e[at[0]+1:]
	if operator.is("IS") {
		return nil, strings.EqualFold(own.name(), column) && !other.mentions(column) && e[len(e)-1].is("NULL")
	}
	isLower := operator.is(">", ">=")
	if other.mentions(column) {
		own, other, isLower = other, own, !isLower
	}
	if !operator.is("<", "<=", ">", ">=") || !strings.EqualFold(own.name(), column) || other.mentions(column) ||
		len(e.outside("NOT", "!")) > 0 {
		return nil, false
	}
	b := bound{other.number(), other.name(), operator.is("<", ">")}
	switch {
	case isLower && moves == towardZero: // 0 must satisfy the lower bound
		n := parseNumber(b.number)
		return nil, n != nil && (n.Sign() < 0 || n.Sign() == 0 && !b.strict)
	case !isLower && moves == upward:
		return nil, false
	case b.number != "" || b.column != "":
		bounds = append(bounds, b)
	}
	return bounds, true
}

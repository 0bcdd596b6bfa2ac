package sqlagent

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// A statement with a verb in none of these lists, such as DO or CALL, counts as a write unless its operation has writes: false.
var (
	writingVerbs = []string{"INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE"}
	queryVerbs   = []string{"SELECT", "VALUES", "TABLE"}
	// rowlessVerbs begin the statements that are no queries, but cannot change a row either.
	rowlessVerbs = []string{"SET", "RESET", "SHOW", "LOCK"}
)

// verbs returns, in upper case, the keyword that begins a statement, and the keyword that begins each query of its WITH
// clause. A write can begin nowhere else, so FOR UPDATE, replace(…) and a column named update are no verbs.
func (d Dialect) verbs(sql string) (verbs []string) {
	const (
		atStart = iota
		inWith
		pastVerb
	)
	levels, previous := []int{atStart}, "" // the statement has a level, and so has each open parenthesis
	for token := range d.ofChanges().Scan(sql) {
		if token.Kind == sqltext.Space || token.IsComment() {
			continue
		}
		text, level := strings.ToUpper(token.Text), &levels[len(levels)-1]
		switch {
		case text == ")" && len(levels) > 1:
			levels = levels[:len(levels)-1]
		case text == "(" && (*level == atStart || *level == inWith && previous == ")"): // the main query
			*level = pastVerb
			levels = append(levels, atStart)
		case text == "(" && *level == inWith && (previous == "AS" || previous == "MATERIALIZED"):
			levels = append(levels, atStart)
		case text == "(":
			levels = append(levels, pastVerb)
		case token.Kind != sqltext.Word, *level == pastVerb:
		case text == "WITH":
			*level = inWith
		case previous == "WITH", previous == "RECURSIVE", previous == ",": // the name of a query
		case *level == atStart, slices.Contains(writingVerbs, text), slices.Contains(queryVerbs, text):
			verbs, *level = append(verbs, text), pastVerb
		}
		previous = text
	}
	return verbs
}

// showsWrite reports whether a statement's text proves that the statement writes.
func (d Dialect) showsWrite(sql string) bool {
	return slices.ContainsFunc(d.verbs(sql), func(verb string) bool { return slices.Contains(writingVerbs, verb) })
}

// doubtfulVerb returns the first verb of the statements that may write, or "".
func (d Dialect) doubtfulVerb(statements []templateStatement) string {
	for _, s := range statements {
		for _, verb := range d.verbs(s.SQL) {
			if !slices.Contains(queryVerbs, verb) && !slices.Contains(rowlessVerbs, verb) {
				return verb
			}
		}
	}
	return ""
}

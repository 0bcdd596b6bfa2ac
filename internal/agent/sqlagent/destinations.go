package sqlagent

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/agent/sqlagent/sqltext"
)

// This file finds the column in which a statement stores each parameter. It follows the SET of an UPDATE or an upsert,
// and the VALUES or SELECT of an INSERT. Any other way into a write has an unknown destination.

// destination is where a value may be stored. The zero value is an unknown place.
type destination struct {
	table    change.TableName
	column   string // empty if the statement lists no columns
	position int    // of the column in its table, if column is empty
	// direct is true if the value is the parameter itself, or the column plus or minus the parameter.
	direct bool
}

// term is a token, a placeholder, or a group in parentheses or brackets.
type term struct {
	sqltext.Token
	param string
	group []term // not nil for a group, even an empty one
}

func (t term) is(words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(t.Text, word) })
}

// name returns the name that the term spells, or "".
func (t term) name() string {
	if t.Kind == sqltext.QuotedName {
		return t.Unquoted()
	} else if t.Kind == sqltext.Word {
		return t.Text
	}
	return ""
}

func (t term) isBlank() bool { return t.Text == "" && t.group == nil }

func termAt(terms []term, i int) term {
	if i < 0 || i >= len(terms) {
		return term{}
	}
	return terms[i]
}

// terms returns a statement as a tree, without its spaces and comments.
func (d Dialect) terms(s templateStatement) []term {
	open, count := [][]term{{}}, 0
	for token := range d.ofChanges().Scan(s.SQL) {
		t, top := term{Token: token}, len(open)-1
		position := 0
		switch last := len(open[top]) - 1; {
		case t.Kind == sqltext.Space, t.IsComment():
			continue
		case t.is("(", "["):
			open = append(open, []term{})
			continue
		case t.is(")", "]") && top > 0:
			t, open, top = term{group: open[top]}, open[:top], top-1
		case d == PostgreSQL && t.Kind == sqltext.Word:
			t.Text = strings.ToLower(t.Text) // as the server does, so that Price is not taken for "Price"
		case d == MySQL && t.is("?"):
			count++
			position = count
		case t.Kind == sqltext.Number && termAt(open[top], last).is("$"):
			position, _ = strconv.Atoi(t.Text) // the server rejects any other number
			open[top] = open[top][:last]
		}
		if position > 0 && position <= len(s.Params) {
			t.param = s.Params[position-1]
		}
		open[top] = append(open[top], t)
	}
	return open[0]
}

// destinationWalk visits the placeholders of one statement whose values may be stored.
type destinationWalk struct {
	visit func(param string, to destination)
	// stored, unless it is empty, is the name of a column. The walk then visits the reads of that column instead of the placeholders.
	stored string
}

// beforeGroup lists the keywords that can precede a parenthesis in a query.
var beforeGroup = strings.Fields("select from join on where having by limit offset and or in any all some between like " +
	"when then else as over filter group values row array interval materialized lateral using returning")

func (w destinationWalk) follows(t term) bool {
	if w.stored != "" {
		return strings.EqualFold(t.name(), w.stored)
	}
	return t.param != ""
}

// write visits a statement that writes. What it returns goes only to the client.
func (w destinationWalk) write(terms []term) {
	if i := slices.IndexFunc(terms, func(t term) bool { return t.is("RETURNING") }); i >= 0 {
		w.expression(terms[i:], nil)
		terms = terms[:i]
	}
	w.statement(terms, &destination{})
}

// expression visits terms whose value goes to a destination, or nowhere if result is nil.
func (w destinationWalk) expression(terms []term, result *destination) {
	to := result
	for i, t := range terms {
		switch previous := termAt(terms, i-1); {
		case t.is("WHEN"): // the condition of a CASE only compares
			to = nil
		case t.is("THEN"):
			to = result
		case to != nil && w.follows(t):
			w.visit(t.param, *to)
		case t.group == nil:
		case previous.name() != "" && !previous.is(beforeGroup...) && !builtIn.MatchString(previous.name()):
			// A routine may store its arguments anywhere.
			w.expression(t.group, &destination{})
		default:
			w.statement(t.group, to)
		}
	}
}

// statement visits the clauses of a statement, a subquery or any other group. Its result goes to result.
func (w destinationWalk) statement(terms []term, result *destination) {
	var table change.TableName
	var target, columns []term
	inserts := false
	clauses := splitClauses(terms)
	for i, clause := range clauses {
		switch keyword, body := termAt(clause, 0), clause[min(1, len(clause)):]; {
		case keyword.is("WHERE", "HAVING", "ON", "ORDER", "LIMIT"):
			w.expression(body, nil)
		case keyword.is("INSERT", "REPLACE") && !termAt(clauses[0], 0).is("MERGE"):
			inserts, target, table, columns = true, body, tableIn(body), termAt(body, len(body)-1).group
			w.expression(body, result) // a query in parentheses
		case keyword.is("UPDATE") && inserts: // the assignments of MySQL's upsert follow directly
			w.assignments(body, table, target)
		case keyword.is("UPDATE"):
			target, table = body, tableIn(body)
			w.expression(body, result)
		case keyword.is("SET"):
			w.assignments(body, table, target)
		case keyword.is("VALUES", "VALUE") && inserts:
			for _, row := range body {
				w.row(row.group, table, columns)
			}
		case keyword.is("SELECT") && inserts && !selectsAll(body) && termAt(clauses[i-1], 0).is("INSERT", "REPLACE"):
			w.row(body, table, columns)
		default:
			w.expression(clause, result)
		}
	}
}

// assignments visits a list such as a = a + $1, b = $2. target is the text that names the table and its alias.
func (w destinationWalk) assignments(terms []term, table change.TableName, target []term) {
	for _, item := range splitList(terms) {
		equals := slices.IndexFunc(item, func(t term) bool { return t.is("=") })
		value, to := item[equals+1:], destination{table: table, column: termAt(item, equals-1).name()}
		if to.column == "" {
			to = destination{}
		} else if value = blankColumn(value, to.column, target); len(value) == 3 && value[0].isBlank() && value[1].is("+", "-") {
			value = value[2:]
		}
		w.value(value, to)
	}
}

// blankColumn returns an assigned value with a blank term for each read of the column's own old value.
func blankColumn(value []term, column string, target []term) (out []term) {
	for i, t := range value {
		qualifier := termAt(value, i-2).name()
		switch {
		case t.group != nil && !termAt(t.group, 0).is("SELECT"):
			t.group = append([]term{}, blankColumn(t.group, column, target)...)
		case !strings.EqualFold(t.name(), column):
		case !termAt(value, i-1).is("."):
			t = term{}
		case qualifier != "" && slices.ContainsFunc(target, func(t term) bool { return t.name() == qualifier }):
			t, out = term{}, out[:max(len(out)-2, 0)]
		}
		out = append(out, t)
	}
	return out
}

// row visits the values of an INSERT. columns is the statement's list of columns, or nil.
func (w destinationWalk) row(values []term, table change.TableName, columns []term) {
	for i, value := range splitList(values) {
		w.value(value, destination{table: table, column: termAt(columns, 2*i).name(), position: i})
	}
}

func (w destinationWalk) value(terms []term, to destination) {
	to.direct = len(terms) == 1 && terms[0].param != ""
	w.expression(terms, &to)
}

// selectsAll reports whether the list of a SELECT has an item such as t.*, which stands for several columns.
func selectsAll(list []term) bool {
	return slices.ContainsFunc(splitList(list), func(item []term) bool { return termAt(item, len(item)-1).is("*") })
}

// tableIn returns the table that follows INSERT or UPDATE. The result is empty if several tables follow.
func tableIn(terms []term) change.TableName {
	if slices.ContainsFunc(terms, func(t term) bool { return t.is(",", "JOIN") }) {
		return change.TableName{}
	}
	for termAt(terms, 0).is("INTO", "ONLY", "IGNORE", "LOW_PRIORITY") {
		terms = terms[1:]
	}
	if termAt(terms, 1).is(".") {
		return change.TableName{Schema: terms[0].name(), Name: termAt(terms, 2).name()}
	}
	return change.TableName{Name: termAt(terms, 0).name()}
}

// splitClauses splits terms before each keyword that begins a clause.
func splitClauses(terms []term) (clauses [][]term) {
	start := 0
	for i, t := range terms {
		previous, first := termAt(terms, i-1), terms[start]
		begins := t.is("WHERE", "HAVING", "ON", "ORDER", "LIMIT", "SET", "SELECT", "USING", "RETURNING", "UNION", "MERGE") ||
			t.is("JOIN", ",", "WHEN") && first.is("ON") || // more rows, or the actions of a MERGE, follow a condition
			t.is("FROM") && !previous.is("DISTINCT") || t.is("UPDATE") && !previous.is("FOR") ||
			t.is("INSERT", "REPLACE") && termAt(terms, i+1).group == nil || // otherwise a function
			t.is("VALUES", "VALUE") && first.is("INSERT", "REPLACE") // likewise, or a column
		if begins && i > start && !previous.is(".") {
			clauses, start = append(clauses, terms[start:i]), i
		}
	}
	return append(clauses, terms[start:])
}

// splitList splits terms at their commas.
func splitList(terms []term) (items [][]term) {
	for len(terms) > 0 {
		end := cmp.Or(slices.IndexFunc(terms, func(t term) bool { return t.is(",") })+1, len(terms)+1)
		items, terms = append(items, terms[:end-1]), terms[min(end, len(terms)):]
	}
	return items
}

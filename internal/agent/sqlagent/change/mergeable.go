package change

import (
	"fmt"
	"slices"
	"strings"
)

// Mergeable is a take or give in a form that serves many calls with one statement for each phase. Calls for one row add
// their amounts up. A total that passes the tests proves that each of its parts would, in any order.
type Mergeable struct {
	Key      []string // the parameters that identify a row
	Amount   string   // a parameter, or empty
	Constant string   // the amount, unless it is a parameter

	Reserve, Confirm, Cancel *MergedStatement // nil if the phase does nothing
}

// MergedStatement changes or tests a list of rows, and skips those that would refuse their amounts.
type MergedStatement struct {
	// On PostgreSQL, SQL takes an array for each column of the key, and then one of the amounts
	// if HasAmounts is set. It returns the position of each row that it has not skipped, from 1. For MySQL, see Expand.
	SQL        string
	HasAmounts bool
	Writes     bool
	Types      string // like Derived.ArgumentTypes

	key  []string // the quoted columns
	test string   // on MySQL, the query for the positions
}

// Equal reports whether one statement can stand for the other. On MySQL, their text does not name the key.
func (s *MergedStatement) Equal(other *MergedStatement) bool {
	return s == other || s.SQL == other.SQL && s.Types == other.Types && slices.Equal(s.key, other.key)
}

// In a statement for MySQL, these stand for the condition that selects the rows, and for a row's amount and position.
var (
	anyRow      = argument("rows")
	rowAmount   = argument("amount")
	rowPosition = argument("position")
)

// Expand returns the statement for MySQL, given the literals of each row's key and amount. A test returns one row, if it
// skips none.
func (s *MergedStatement) Expand(keys [][]string, amounts []string) string {
	if s.Writes {
		return s.expand(s.SQL, keys, amounts)
	}
	return fmt.Sprint(s.expand(s.SQL, keys, amounts), " HAVING count(*) = ", len(keys))
}

// ExpandPositions is like Expand for a query that returns the position of each row which the statement would not skip.
func (s *MergedStatement) ExpandPositions(keys [][]string, amounts []string) string {
	return s.expand(s.test, keys, amounts)
}

func (s *MergedStatement) expand(text string, keys [][]string, amounts []string) string {
	rows := make([]string, len(keys))
	for i, key := range keys {
		for j, column := range s.key {
			if j > 0 {
				rows[i] += " AND "
			}
			rows[i] += column + " = " + key[j]
		}
	}
	var out strings.Builder
	choose := func(value func(row int) string) {
		out.WriteString("CASE")
		for i, row := range rows {
			out.WriteString(" WHEN " + row + " THEN " + value(i))
		}
		out.WriteString(" END")
	}
	for i, part := range strings.Split(text, argumentDelimiter) {
		switch {
		case i%2 == 0:
			out.WriteString(part)
		case argument(part) == anyRow && len(s.key) == 1: // the server plans this faster
			out.WriteString(s.key[0] + " IN (" + strings.Join(slices.Concat(keys...), ", ") + ")")
		case argument(part) == anyRow:
			out.WriteString("(" + strings.Join(rows, " OR ") + ")")
		case argument(part) == rowPosition:
			choose(func(row int) string { return fmt.Sprint(row + 1) })
		case slices.ContainsFunc(amounts, func(amount string) bool { return amount != amounts[0] }):
			choose(func(row int) string { return amounts[row] })
		default:
			out.WriteString(amounts[0])
		}
	}
	return out.String()
}

// mergeables returns a Mergeable for each change of an operation, or nil unless all have one. r must be complete.
// A merged statement must do exactly what the operation's own statements do. So it is also written out for a single call, and
// compared with those statements. A change with any other option differs in that comparison, and is therefore never merged.
func (c *compiler) mergeables(op *Operation, r *reservation) (mergeables []Mergeable) {
	if slices.ContainsFunc(r.locks, func(l lock) bool { return l.mode != commute }) { // the order of its changes may matter
		return nil
	}
	var single phases
	for _, ch := range c.changes {
		if ch.operation != op {
			continue
		}
		// A trigger must fire for each call. One that is acknowledged may be about to be created.
		if !ch.counts() || len(ch.sideEffects()) > 0 || len(ch.acknowledged) > 0 {
			return nil
		}
		// A plan for any keys locks every partition, so it would wait for the maintenance of one that no call uses.
		if ch.table.Partitioned && c.Dialect == PostgreSQL {
			return nil
		}
		b := mergeWriter{writer: writer{Dialect: c.Dialect, change: ch}, ceiling: format(c.ceiling(ch))}
		one := b.single()
		single.reserve = append(single.reserve, one.reserve...)
		single.confirm = append(single.confirm, one.confirm...)
		single.cancel = append(one.cancel, single.cancel...)
		mergeables = append(mergeables, b.mergeable())
	}
	same := func(a, b statement) bool { return a.sql == b.sql && slices.Equal(a.args, b.args) && a.rows == b.rows }
	if !slices.EqualFunc(single.reserve, r.reserve, same) || !slices.EqualFunc(single.confirm, r.confirm, same) ||
		!slices.EqualFunc(single.cancel, r.cancel, same) {
		return nil
	}
	return mergeables
}

// mergeWriter builds the statements of a take or give that has only the options which it knows.
type mergeWriter struct {
	writer
	ceiling string
}

// action is what one phase does to a row.
type action struct{ assignments, conditions []string }

// rowTests returns the conditions of a reserve that do not depend on its amount.
func (b *mergeWriter) rowTests() (tests []string) {
	for _, t := range b.conditions {
		if a := t.anyOf[0]; a.param == "" && a.side == "" { // the comparison declines every form but one constant
			tests = append(tests, b.equals(t.Column, a.operand))
		}
	}
	for _, column := range []*Column{b.column, b.minColumn} {
		if column != nil && column.Nullable {
			tests = append(tests, b.quote(column.Name)+" IS NOT NULL")
		}
	}
	return append(tests, b.quote(b.column.Name)+" <= "+b.ceiling)
}

func (b *mergeWriter) actions(amount string) (reserve, confirm, cancel action) {
	name := b.quote(b.column.Name)
	add := []string{name + " = " + name + " + " + amount}
	reserve.conditions = b.rowTests()
	if b.verb == give {
		confirm.assignments = add
	} else {
		reserve.assignments = []string{name + " = " + name + " - " + amount}
		reserve.conditions = append(reserve.conditions, b.leavesEnough(amount)...)
		cancel.assignments = add
	}
	for _, column := range b.touch {
		confirm.assignments = append(confirm.assignments, b.quote(column.Name)+" = "+b.now())
	}
	return reserve, confirm, cancel
}

// single returns the statements that the merged statements stand for.
func (b *mergeWriter) single() (p phases) {
	var key []string
	for _, f := range b.key {
		key = append(key, b.quote(f.Name)+" = "+argument(f.param))
	}
	write := func(a action) []statement {
		return []statement{b.statement(b.text(a, "1", "", slices.Concat(key, a.conditions)), refusal{})}
	}
	update := func(a action) []statement {
		if len(a.assignments) == 0 {
			return nil
		}
		return write(a)
	}
	p.reserve = write(action{})
	for _, test := range b.rowTests() {
		p.reserve = append(p.reserve, write(action{conditions: []string{test}})...)
	}
	reserve, confirm, cancel := b.actions(b.value(b.column, b.amount))
	return phases{reserve: append(p.reserve, update(reserve)...), confirm: update(confirm), cancel: update(cancel)}
}

// text returns an UPDATE, or a query of selected if the action assigns nothing.
func (b *mergeWriter) text(a action, selected, from string, conditions []string) string {
	where := " WHERE " + strings.Join(conditions, " AND ")
	if len(a.assignments) == 0 {
		return "SELECT " + selected + " FROM " + b.qualified(b.table) + where
	}
	return "UPDATE " + b.qualified(b.table) + " SET " + strings.Join(a.assignments, ", ") + from + where
}

func (b *mergeWriter) mergeable() Mergeable {
	mergeable := Mergeable{Amount: b.amount.param, Constant: b.amount.text}
	for _, f := range b.key {
		mergeable.Key = append(mergeable.Key, f.param)
	}
	reserve, confirm, cancel := b.actions(rowAmount)
	mergeable.Reserve, mergeable.Confirm, mergeable.Cancel = b.forRows(reserve), b.forRows(confirm), b.forRows(cancel)
	return mergeable
}

func (b *mergeWriter) forRows(a action) *MergedStatement {
	if len(a.assignments)+len(a.conditions) == 0 {
		return nil
	}
	s := &MergedStatement{Writes: len(a.assignments) > 0, Types: strings.Join(b.typedNulls(b.change), ", ")}
	s.HasAmounts = s.Writes && strings.Contains(a.assignments[0], rowAmount)
	for _, f := range b.key {
		s.key = append(s.key, b.quote(f.Name))
	}
	if b.Dialect == PostgreSQL {
		s.SQL = b.forArrays(a, s.HasAmounts)
		return s
	}
	conditions := append([]string{anyRow}, a.conditions...)
	s.SQL, s.test = b.text(a, "1", "", conditions), b.text(action{}, rowPosition, "", conditions)
	return s
}

// forArrays returns the statement for PostgreSQL.
//
// Its plan may be made while the table is nearly empty. With sequential scans off, the only plan left must be to look
// each key up. So ANY prevents a join by hashing or merging, and IS TRUE hides the conditions from other indexes.
func (b *mergeWriter) forArrays(a action, hasAmounts bool) string {
	var arrays, names, conditions []string
	addArray := func(column *Column, name string) {
		// The parameter becomes an array of the column's type. The NULL selects the base type of a domain.
		typed := "ARRAY[(NULL::" + b.qualified(b.table) + ")." + b.quote(column.Name) + ", NULL]"
		arrays, names = append(arrays, fmt.Sprintf("coalesce($%d, %s)", len(arrays)+1, typed)), append(names, name)
	}
	for i, f := range b.key {
		addArray(f.Column, fmt.Sprint("assent_key", i+1))
		conditions = append(conditions, b.quote(f.Name)+" = ANY (ARRAY["+names[i]+"])")
	}
	if hasAmounts {
		addArray(b.column, "assent_amount")
	}
	if len(a.conditions) > 0 {
		conditions = append(conditions, "("+strings.Join(a.conditions, " AND ")+") IS TRUE")
	}
	from := " FROM unnest(" + strings.Join(arrays, ", ") + ") WITH ORDINALITY assent_rows (" + strings.Join(names, ", ") + ", assent_position)"
	if len(a.assignments) == 0 {
		return "SELECT assent_position" + from + " WHERE (" + b.text(a, "TRUE", "", conditions) + ")"
	}
	// A trigger may be newer than the catalog's last reading. 16 is the bit of UPDATE.
	table := b.literal(&Column{}, constant{b.qualified(b.table), true})
	conditions = append(conditions, "NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = "+table+
		"::regclass AND NOT tgisinternal AND tgenabled <> 'D' AND tgtype & 16 <> 0)")
	return strings.ReplaceAll(b.text(a, "", from, conditions), rowAmount, "assent_amount") + " RETURNING assent_position"
}

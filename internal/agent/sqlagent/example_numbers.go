package sqlagent

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// MaxComparedRows bounds the size of a table whose numbers are compared.
const MaxComparedRows = 100_000

// Column is a column of a table's primary key, or one that holds numbers.
type Column struct {
	Schema, Table, Name string
	IsKey               bool
}

// ColumnsFunc returns the readable columns of the tables that tx has written. named has the tables that the statements
// of tx name. indirect is true if tx may also have written other tables.
type ColumnsFunc func(ctx context.Context, tx *sql.Tx, named []Table, indirect bool) ([]Column, error)

// numberTable is a table whose numbers are compared.
type numberTable struct {
	schema, name  string
	keys, numbers []string
}

// cell identifies one column of one row. The field row is empty for all rows of a table without a primary key.
type cell struct{ row, column string }

// numbers is the contents of a numberTable.
type numbers struct {
	rows  int
	cells map[cell][]string
}

// compareNumbers runs the example's reserve and cancel, and describes a number that they have changed, or returns "".
// It considers only the rows that existed before, because a cancel may well flag a new row instead of deleting it, or
// insert another row.
func (c *fileCheck) compareNumbers(ctx context.Context, e *example) (difference string, err error) {
	named, indirect, err := c.tablesOf(ctx, slices.Concat(e.statements, e.definition.Cancel))
	if err != nil {
		return "", err
	}
	// One snapshot hides what other sessions write meanwhile.
	err = c.Examples.transact(ctx, sql.LevelRepeatableRead, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, `SAVEPOINT assent_example`); err != nil {
			return err
		}
		reserve, cancel := examplePhase{"reserve", e.statements}, examplePhase{"cancel", e.definition.Cancel}
		if err := c.Examples.runPhases(ctx, tx, e, reserve, cancel); err != nil {
			return err
		}
		columns, err := c.Examples.Columns(ctx, tx, named, indirect)
		if err != nil {
			return err
		}
		difference, err = c.compareWithSavepoint(ctx, tx, e, numberTables(columns, e.mayDiffer))
		return err
	})
	return difference, err
}

func (c *fileCheck) tablesOf(ctx context.Context, statements []templateStatement) (named []Table, indirect bool, err error) {
	for _, s := range statements {
		tables, err := s.tables(ctx, c.Tables)
		if err != nil {
			return nil, false, err
		}
		named = append(named, tables...)
		indirect = indirect || c.dialect.callsRoutine(s) || slices.ContainsFunc(tables, Table.hasHiddenEffects)
	}
	return named, indirect, nil
}

func (c *fileCheck) compareWithSavepoint(ctx context.Context, tx *sql.Tx, e *example, tables []numberTable) (difference string, err error) {
	after := make([]numbers, len(tables))
	for i, t := range tables {
		if after[i], err = t.read(ctx, tx, c.dialect); err != nil {
			return "", err
		}
	}
	if _, err := tx.ExecContext(ctx, `ROLLBACK TO SAVEPOINT assent_example`); err != nil {
		return "", err
	}
	// Row-level security must show the same rows to both reads.
	settings := slices.DeleteFunc(slices.Clone(e.definition.Cancel), func(s templateStatement) bool { return !s.onlySets() })
	if err := c.Examples.runPhases(ctx, tx, e, examplePhase{"cancel", settings}); err != nil {
		return "", err
	}
	for i, t := range tables {
		before, err := t.read(ctx, tx, c.dialect)
		if err != nil {
			return "", err
		}
		if difference := t.difference(before, after[i]); difference != "" {
			return difference, nil
		}
	}
	return "", nil
}

// numberTables groups columns by their tables. It leaves out the exempt columns, and the tables that are left
// without a number column.
func numberTables(columns []Column, exempt []string) (tables []numberTable) {
	for _, c := range columns {
		i := slices.IndexFunc(tables, func(t numberTable) bool { return t.schema == c.Schema && t.name == c.Table })
		if i < 0 {
			i, tables = len(tables), append(tables, numberTable{schema: c.Schema, name: c.Table})
		}
		isNamed := func(name string) bool {
			return strings.EqualFold(name, c.Name) || strings.EqualFold(name, c.Table+"."+c.Name)
		}
		if c.IsKey {
			tables[i].keys = append(tables[i].keys, c.Name)
		} else if !slices.ContainsFunc(exempt, isNamed) {
			tables[i].numbers = append(tables[i].numbers, c.Name)
		}
	}
	return slices.DeleteFunc(tables, func(t numberTable) bool { return len(t.numbers) == 0 })
}

func (t numberTable) read(ctx context.Context, tx *sql.Tx, dialect Dialect) (numbers, error) {
	names := slices.Concat(t.keys, t.numbers)
	values, targets := make([]sql.NullString, len(names)), make([]any, len(names))
	for i, name := range names {
		names[i], targets[i] = dialect.quoteName(name), &values[i]
	}
	from := dialect.quoteName(t.schema) + "." + dialect.quoteName(t.name)
	rows, err := tx.QueryContext(ctx, fmt.Sprintf("SELECT %s FROM %s LIMIT %d", strings.Join(names, ", "), from, MaxComparedRows+1))
	if err != nil {
		return numbers{}, err
	}
	defer rows.Close()
	n := numbers{cells: map[cell][]string{}}
	for ; rows.Next(); n.rows++ {
		if err := rows.Scan(targets...); err != nil {
			return n, err
		}
		var row []string
		for i, key := range t.keys {
			row = append(row, fmt.Sprintf("%s = %q", key, values[i].String))
		}
		for i, column := range t.numbers {
			at := cell{strings.Join(row, " and "), column}
			n.cells[at] = append(n.cells[at], numberText(values[len(t.keys)+i]))
		}
	}
	if n.rows > MaxComparedRows {
		return n, fmt.Errorf("%q has more than %d rows: check against a database with test data", t.name, MaxComparedRows)
	}
	return n, rows.Err()
}

// numberText returns the same text for 100 and 100.00.
func numberText(value sql.NullString) string {
	switch {
	case !value.Valid:
		return "NULL"
	case strings.Contains(value.String, ".") && !strings.ContainsAny(value.String, "eE"):
		return strings.TrimSuffix(strings.TrimRight(value.String, "0"), ".")
	}
	return value.String
}

// difference describes the first number that is in before but missing from after, or returns "".
func (t numberTable) difference(before, after numbers) string {
	var changed []string
	for at, found := range before.cells {
		lost, left := without(found, after.cells[at]), without(after.cells[at], found)
		where := ""
		if at.row != "" {
			where = " where " + at.row
		}
		switch {
		case len(lost) == 0:
		case len(left) > 0:
			changed = append(changed, fmt.Sprintf("leaves %s.%s at %s%s, but reserve found %s", t.name, at.column, left[0], where, lost[0]))
		case after.rows < before.rows: // otherwise the row may be back under a new key
			changed = append(changed, fmt.Sprintf("leaves no row in %s%s, but reserve found one with %s = %s", t.name, where, at.column, lost[0]))
		}
	}
	if len(changed) == 0 {
		return ""
	}
	return slices.Min(changed)
}

// without returns the distinct values that occur more often in all than in some.
func without(all, some []string) []string {
	if slices.Equal(all, some) {
		return nil
	}
	surplus := map[string]int{}
	for _, value := range all {
		surplus[value]++
	}
	for _, value := range some {
		surplus[value]--
	}
	maps.DeleteFunc(surplus, func(_ string, n int) bool { return n <= 0 })
	return slices.Sorted(maps.Keys(surplus))
}

func (d Dialect) quoteName(name string) string {
	quote := `"`
	if d == MySQL {
		quote = "`"
	}
	return quote + strings.ReplaceAll(name, quote, quote+quote) + quote
}

// QueryColumns runs a query that returns the fields of Column, in order.
func QueryColumns(ctx context.Context, tx *sql.Tx, query string) (columns []Column, err error) {
	rows, err := tx.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var c Column
		if err := rows.Scan(&c.Schema, &c.Table, &c.Name, &c.IsKey); err != nil {
			return nil, err
		}
		columns = append(columns, c)
	}
	return columns, rows.Err()
}

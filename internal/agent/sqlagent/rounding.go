package sqlagent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/participant"
)

// A column that rounds can create money: a transfer of 0.005 leaves the payer's 100.00 unchanged, and raises the payee's to
// 100.01. So an operation is disabled if it may store a number without a scale in such a column. The parser finds where
// the numbers go. The columns' types come from the catalog, and are read again and again, because a migration may change them.

// unscaledWrite is a place where an operation may store a number that has no scale.
type unscaledWrite struct {
	param *param
	destination
	via *destination // the column that the operation stores the number in and copies it from, or nil
}

// roundingType matches the types that round, although their change.Kind does not say so: money, arrays, and MySQL's FLOAT(7,2).
var roundingType = regexp.MustCompile(`^(?:money|(?:smallint|integer|bigint|numeric\(.*)\[\]|(?:float|double)\()`)

var errScalesUnchecked = fmt.Errorf("%w: the agent is reading the types of the operation's columns", participant.ErrOverloaded)

// findUnscaledWrites sets t.unscaled, or disables the operation if a number has an unknown destination.
func (p *parser) findUnscaledWrites(t *template, name string) {
	if !slices.ContainsFunc(t.params, func(p param) bool { return p.lacksScale }) {
		return
	}
	w := destinationWalk{visit: func(param string, to destination) {
		for i := range t.params {
			switch u := (unscaledWrite{param: &t.params[i], destination: to}); {
			case u.param.name != param, !u.param.lacksScale:
			case to.table.Name == "":
				p.disable(u.param.line, "%s", u.problem(name, "the database"))
			default:
				t.unscaled = append(t.unscaled, u)
			}
		}
	}}
	for _, s := range t.allStatements {
		if p.writes(s) {
			w.write(p.dialect.terms(s))
		} else if !t.onlyReads() {
			w.statement(p.dialect.terms(s), nil)
		}
	}
	for _, u := range t.unscaled { // the loop does not see what it appends
		t.unscaled = append(t.unscaled, p.copiesOf(t, u)...)
	}
}

// copiesOf returns the columns to which an operation copies a number that it has stored, as when reserve records an
// amount, and confirm subtracts the recorded amount from a balance.
func (p *parser) copiesOf(t *template, u unscaledWrite) (copies []unscaledWrite) {
	w := destinationWalk{stored: u.column, visit: func(_ string, to destination) {
		if to.table.Name != "" {
			copies = append(copies, unscaledWrite{u.param, to, &u.destination})
		}
	}}
	for _, s := range t.allStatements {
		if u.column != "" && p.writes(s) {
			w.write(p.dialect.terms(s))
		}
	}
	return copies
}

// columnIn returns the destination's column, or nil if the table lacks it, as a view does. table is nil if it is missing.
func (d *destination) columnIn(table *change.Table) *change.Column {
	if table == nil {
		return nil
	}
	at := d.position
	if d.column != "" {
		at = slices.IndexFunc(table.Columns, func(c change.Column) bool { return c.Name == d.column })
		if at < 0 {
			at = slices.IndexFunc(table.Columns, func(c change.Column) bool { return strings.EqualFold(c.Name, d.column) })
		}
	}
	if at < 0 || at >= len(table.Columns) {
		return nil
	}
	return &table.Columns[at]
}

func (u unscaledWrite) problem(operation, rounder string) string {
	return fmt.Sprintf("parameter %.64q of %s is a number without a scale, so %s may round it: "+
		"use integer, or its column's decimal places as in {type: number, scale: 2}", u.param.name, operation, rounder)
}

// rounder names the column if it may round the number, and otherwise returns "".
func (u unscaledWrite) rounder(dialect Dialect, tables map[change.TableName]*change.Table) string {
	if u.via != nil {
		if c := u.via.columnIn(tables[u.via.table]); c == nil || c.Kind != change.Decimal { // only a decimal keeps an amount exactly
			return ""
		}
	}
	table := tables[u.table]
	switch c := u.columnIn(table); {
	case c == nil:
		return "the database"
	case c.Kind == change.Integer && u.direct && dialect == PostgreSQL: // the placeholder gets the column's type, and rejects a fraction
	case c.Kind == change.Integer, c.Kind == change.Decimal && c.Precision > 0, roundingType.MatchString(c.Type):
		return table.Name + "." + c.Name
	}
	return ""
}

// findRounding returns why the operation may round a number, or "". Its error wraps ErrUnchecked.
func (t *template) findRounding(ctx context.Context, name string, dialect Dialect, readTable SchemaFunc) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	tables := map[change.TableName]*change.Table{}
	for _, u := range t.unscaled {
		if _, read := tables[u.table]; !read {
			table, err := readTable(ctx, u.table)
			if errors.Is(err, ErrUnchecked) {
				return "", err
			}
			tables[u.table] = table // nil after any other error
		}
		if rounder := u.rounder(dialect, tables); rounder != "" {
			return fmt.Sprintf("line %d: %s", u.param.line, u.problem(name, rounder)), nil
		}
	}
	return "", nil
}

// checkScales updates template.rounding, and reports whether that has disabled or enabled an operation.
func (c *Catalog) checkScales(ctx context.Context, file operationsFile) (changed bool) {
	var unchecked error
	for _, name := range slices.Sorted(maps.Keys(file)) {
		t := file[name]
		if len(t.unscaled) == 0 {
			continue
		}
		before := t.whyUnsafe()
		cause, err := t.findRounding(ctx, name, c.dialect, c.readTable)
		if err != nil {
			unchecked = err
			continue
		}
		if t.rounding.Store(&cause); t.whyUnsafe() == before {
			continue
		}
		if changed = true; cause == "" {
			c.log.Info("an operation is enabled again", "file", c.path, "operation", name)
		} else {
			c.log.Error("an operation is disabled until the file or the database is corrected", "file", c.path, "error", cause)
		}
	}
	c.scaleFailures.Report(c.log, unchecked, "the columns of an operation could not be read; will retry", "file", c.path)
	return changed
}

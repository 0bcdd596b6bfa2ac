package mysql

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Clients encode times as in RFC 3339, but MariaDB understands no zone, and MySQL understands only some zones, in some
// places: a write fails, and a comparison ignores the zone. The agent converts such an argument only where a DATETIME
// or TIMESTAMP is expected, because a text column must get the text unchanged. The servers do not report the types of
// placeholders, so the agent finds the column in the statement and looks up its type.

// zonedTime matches a JSON string that has a time with a zone.
var zonedTime = regexp.MustCompile(`"(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d(?:\.\d+)?)(Z|[+-]\d\d:\d\d)"`)

// zonedStatement is a statement that must be bound again, because some of its arguments have times with a zone.
type zonedStatement struct {
	sql          string
	tokens       tokens
	placeholders []placeholder
	args         []json.RawMessage
}

func hasZonedTime(arg json.RawMessage) bool { return arg[0] != '{' && zonedTime.Match(arg) }

// bind returns the statement's text, with its times in the session's time zone.
func (z *zonedStatement) bind(ctx context.Context, s *session) (string, error) {
	var columns [][]string
	looked := false
	for i, d := range destinations(z.tokens) {
		if d == (destination{}) || !hasZonedTime(z.args[i]) {
			continue
		}
		if !d.cast && !looked {
			var err error
			if columns, err = columnsOf(ctx, s, z.tokens); err != nil {
				return "", err
			}
			looked = true
		}
		if d.isTime(columns) {
			z.placeholders[i].literal = appendTime
		}
	}
	return bind(z.sql, z.placeholders, z.args)
}

// appendTime is like appendLiteral, but converts a time with a zone to the session's time zone.
func appendTime(b []byte, raw json.RawMessage) ([]byte, error) {
	m := zonedTime.FindStringSubmatch(string(raw))
	if m == nil || len(m[0]) != len(raw) {
		return appendLiteral(b, raw)
	}
	t, err := time.Parse(time.RFC3339, m[1]+"T"+m[2]+m[3])
	if err != nil {
		return appendLiteral(b, raw) // the server reports it
	}
	// CONVERT_TZ silently does nothing outside the range of TIMESTAMP, so convert the same day of a year within
	// it. Weekdays, on which daylight saving time depends, repeat every 28 years.
	t = t.UTC()
	within := t
	for within.Year() > 2037 {
		within = within.AddDate(-28, 0, 0)
	}
	for within.Year() < 1971 {
		within = within.AddDate(28, 0, 0)
	}
	return fmt.Appendf(b, "(CONVERT_TZ('%s', '+00:00', @@time_zone) + INTERVAL %d DAY)",
		within.Format("2006-01-02 15:04:05.999999"), (t.Unix()-within.Unix())/(24*60*60)), nil
}

// destination is what a placeholder is assigned to or compared with. It is zero if that is unknown.
type destination struct {
	column   string
	position int  // of the column, from 1, in an INSERT without a list of columns
	cast     bool // CAST(? AS DATETIME)
}

// isTime reports whether the destination is a DATETIME or TIMESTAMP. If several tables have a column with that name,
// all those columns must have such a type.
func (d destination) isTime(columns [][]string) bool {
	found := d.cast
	for i, c := range columns {
		if i+1 == d.position || strings.EqualFold(c[0], d.column) {
			found = c[1] == "datetime" || c[1] == "timestamp"
			if !found {
				break
			}
		}
	}
	return found
}

// columnsOf returns the name and type of each column of a statement's tables, starting with the table that the
// statement writes.
func columnsOf(ctx context.Context, s *session, ts tokens) (columns [][]string, _ error) {
	tables := writeTargets(ts)
	for i, t := range ts {
		if t.is("FROM") {
			tables = append(tables, tableList(ts[i+1:], 0)...)
		}
	}
	seen := map[string]bool{}
	for _, t := range tables {
		query := fmt.Sprintf(`SELECT column_name, data_type FROM information_schema.columns WHERE table_schema = %s AND table_name = %s
			ORDER BY extra LIKE '%%INVISIBLE%%', ordinal_position`,
			appendString(nil, []byte(cmp.Or(t.schema, s.schema))), appendString(nil, []byte(t.table)))
		if seen[query] {
			continue
		}
		seen[query] = true
		rows, err := s.query(ctx, query)
		if err != nil {
			return nil, err
		}
		columns = append(columns, rows...)
	}
	return columns, nil
}

// destinations returns the destination of each placeholder.
func destinations(ts tokens) (list []destination) {
	inserted := insertedValues(ts)
	var in string // the column of the IN (…) that the token is in
	for i, t := range ts {
		if t.is("(", ")") {
			in = ""
			if ts.at(i - 1).is("IN") {
				in = columnBefore(ts, i-1)
			}
		}
		if !t.is("?") {
			continue
		}
		d, known := inserted[i]
		switch {
		case known:
		case ts.at(i-2).is("CAST") && ts.at(i+1).is("AS"):
			d.cast = ts.at(i + 2).is("DATETIME")
		case in != "" && isElement(ts, i):
			d.column = in
		default:
			d.column = comparedColumn(ts, i)
		}
		list = append(list, d)
	}
	return list
}

// isElement reports whether the token at index i is a whole element of a list.
func isElement(ts tokens, i int) bool { return ts.at(i-1).is("(", ",") && ts.at(i+1).is(",", ")") }

// insertedValues returns the destinations of the placeholders in the rows of INSERT … VALUES, by their index in ts.
func insertedValues(ts tokens) map[int]destination {
	values := ts.find("VALUES", "VALUE", "SELECT", "SET")
	if !ts.at(0).is("INSERT", "REPLACE") || !ts.at(values).is("VALUES", "VALUE") {
		return nil
	}
	var names []string
	if ts.at(values - 1).is(")") {
		for i := values - 2; i > 0 && !ts[i].is("("); i-- {
			if ts[i+1].is(",", ")") {
				names = append(names, ts[i].text)
			}
		}
		slices.Reverse(names)
	}
	found := map[int]destination{}
	for i := values + 1; ts.at(i).is("("); i += 2 { // past the ")" and "," between rows
		column := 0
		for i++; i < len(ts) && !ts[i].is(")"); i++ {
			switch {
			case ts[i].is("("):
				i = ts.closing(i)
			case ts[i].is(","):
				column++
			case !ts[i].is("?") || !isElement(ts, i):
			case column < len(names):
				found[i] = destination{column: names[column]}
			default:
				found[i] = destination{position: column + 1}
			}
		}
	}
	return found
}

// comparedColumn returns the name on the other side of the assignment or comparison at index i, or "".
func comparedColumn(ts tokens, i int) string {
	compares := func(at int) bool { return ts.at(at).is("=", "<", ">", "!") }
	switch {
	case compares(i - 1):
		for compares(i - 1) {
			i--
		}
		return columnBefore(ts, i)
	case ts.at(i - 1).is("BETWEEN"):
		return columnBefore(ts, i-1)
	case ts.at(i-1).is("AND") && ts.at(i-3).is("BETWEEN"):
		return columnBefore(ts, i-3)
	case compares(i+1) || ts.at(i+1).is("BETWEEN"):
		i += 2
		for compares(i) {
			i++
		}
		for ts.at(i + 1).is(".") {
			i += 2
		}
		if ts.at(i).isName() && !ts.at(i+1).is("(") {
			return ts[i].text
		}
	}
	return ""
}

// columnBefore returns the name before the operator at index i, or "".
func columnBefore(ts tokens, i int) string {
	if ts.at(i - 1).is("NOT") {
		i--
	}
	if ts.at(i - 1).isName() {
		return ts[i-1].text
	}
	return ""
}

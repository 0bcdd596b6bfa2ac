package sqlagent

import (
	"regexp"
	"slices"
	"strconv"
)

// This file recognizes a few common ways in which a statement uses a parameter. A use that it does not recognize only
// causes more rehearsals.

// use is one placeholder of a statement.
type use struct {
	param    string
	compared bool // a WHERE clause compares a column with it
	added    bool // it is added to a column, or subtracted from it
	// column names the table and column that the placeholder is compared with. It is set only if that column alone
	// determines which values the placeholder accepts.
	column string
}

const (
	namePattern = `[A-Za-z_][\w.]*`
	castPattern = `^(?:::\w+)?\s*`
)

var (
	placeholders = map[Dialect]*regexp.Regexp{PostgreSQL: regexp.MustCompile(`\$\d+`), MySQL: regexp.MustCompile(`\?`)}

	beforeCompared = regexp.MustCompile(`(?is)\bWHERE\s(?:.*\s(?:AND|OR)\s)?\s*(` + namePattern + `)\s*(?:=|<>|!=|<=?|>=?)\s*$`)
	afterCompared  = regexp.MustCompile(`(?i)` + castPattern + `(?:$|[;)]|(?:AND|OR|FOR|ORDER|LIMIT|RETURNING)\b)`)
	beforeAdded    = regexp.MustCompile(`(?i)(?:\bSET\s|,)\s*` + namePattern + `\s*=\s*` + namePattern + `\s*[+-]\s*$`)
	afterAdded     = regexp.MustCompile(`(?i)` + castPattern + `(?:$|[;,]|(?:WHERE|RETURNING)\b)`)

	beforeTable = regexp.MustCompile(`(?i)\b(?:UPDATE|FROM|JOIN|USING|INTO|WITH)\b`)
	onlyTable   = regexp.MustCompile(`(?i)\b(?:UPDATE|FROM)\s+(` + namePattern + `)\s+(?:SET|WHERE)\b`)
)

// uses returns the placeholders of the statements.
func (d Dialect) uses(statements []templateStatement) (uses []use) {
	for _, s := range statements {
		outline := d.outline(s.SQL)
		seen := make([]bool, len(s.Params))
		for n, at := range placeholders[d].FindAllStringIndex(outline, -1) {
			if d == PostgreSQL {
				number, _ := strconv.Atoi(outline[at[0]+1 : at[1]])
				n = number - 1
			}
			if n < 0 || n >= len(s.Params) { // the server rejects it
				continue
			}
			u := useAt(s.SQL, outline[:at[0]], outline[at[1]:])
			u.param = s.Params[n]
			// MySQL converts values more strictly in a write than in a query. PostgreSQL infers one type for all uses.
			if d == MySQL || seen[n] {
				u.column = ""
			}
			seen[n] = true
			uses = append(uses, u)
		}
		for n, param := range s.Params {
			if !seen[n] {
				uses = append(uses, use{param: param})
			}
		}
	}
	return uses
}

// outline returns sql with its comments replaced by spaces, and its quoted text by underscores. Quoted text then
// matches the pattern of a name.
func (d Dialect) outline(sql string) string {
	outline := d.code(sql)
	for i, in := range d.regions(sql)[:len(sql)] {
		if in == inQuotes {
			outline[i] = '_'
		}
	}
	return string(outline)
}

// useAt describes the placeholder between two parts of the outline of sql.
func useAt(sql, before, after string) use {
	column := beforeCompared.FindStringSubmatchIndex(before)
	if column == nil || !afterCompared.MatchString(after) {
		return use{added: beforeAdded.MatchString(before) && afterAdded.MatchString(after)}
	}
	table := onlyTable.FindStringSubmatchIndex(before)
	hasCast := after != "" && after[0] == ':'
	if table == nil || hasCast || len(beforeTable.FindAllString(before, 2)) > 1 {
		return use{compared: true}
	}
	return use{compared: true, column: sql[table[2]:table[3]] + " " + sql[column[2]:column[3]]}
}

// requirements returns what each argument of a decision needs before its rehearsal can be omitted.
func (d Dialect) requirements(reserve, decision []templateStatement) (required []requirement) {
	inReserve := d.uses(reserve)
	for _, u := range d.uses(decision) {
		if u.column != "" && slices.Contains(inReserve, u) {
			// The reserve fails for any value for which this use would fail.
			continue
		}
		checked := slices.ContainsFunc(inReserve, func(r use) bool { return r.param == u.param })
		rangeSuffices := u.compared || u.added && checked
		r := requirement{param: u.param, exact: !rangeSuffices}
		if !slices.Contains(required, r) {
			required = append(required, r)
		}
	}
	return required
}

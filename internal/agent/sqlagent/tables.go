package sqlagent

import (
	"context"
	"regexp"
	"strings"
)

// Table is a table or view that a statement writes, with what the catalog says about it.
type Table struct {
	Schema, Name              string
	Inserts, Updates, Deletes bool // what the statement may do
	IsView                    bool
	HasCheck                  bool
	HasSequence               bool     // a column draws its default from a sequence
	ForeignKeys               []string // the columns that refer to other rows
	Referenced                bool     // a foreign key refers to the table; known only if Deletes is set
	Triggers                  string   // the source of its triggers, as far as the role may read it
}

// TablesFunc returns the existing tables that a statement's text writes. It must not wait for their locks.
type TablesFunc func(ctx context.Context, s *Statement) ([]Table, error)

var (
	writtenName = regexp.MustCompile(`(?i)\b(insert\s+into|update|delete\s+from|merge\s+into)\s+(?:only\s+)?` +
		`([\pL\d_$]+(?:\s*\.\s*[\pL\d_$]+)?)`)
	upsert = regexp.MustCompile(`(?i)\bdo\s+update\b`)
	// triggerEffect matches a trigger that does more than fill in columns of its row.
	triggerEffect = regexp.MustCompile(`(?i)\b(?:insert\s+into|update\s+\S+\s+set|delete\s+from|nextval|raise|signal|perform|call)\b`)
)

// PostgreSQLTargets returns the tables that a statement writes. Each Name is spelled as in the statement, with any
// quotes and schema. A Name may be a keyword instead, as after FOR UPDATE.
func PostgreSQLTargets(sql string) (targets []Table) {
	outline := PostgreSQL.outline(sql)
	for _, at := range writtenName.FindAllStringSubmatchIndex(outline, -1) {
		t := Table{Name: sql[at[4]:at[5]]}
		switch strings.ToLower(outline[at[2] : at[2]+len("insert")]) {
		case "insert":
			t.Inserts, t.Updates = true, upsert.MatchString(outline)
		case "update":
			t.Updates = true
		case "delete":
			t.Deletes = true
		default:
			t.Inserts, t.Updates = true, true
		}
		targets = append(targets, t)
	}
	return targets
}

// hasHiddenEffects reports whether a write to the table may change other tables, or be refused by code.
func (t Table) hasHiddenEffects() bool { return t.IsView || triggerEffect.MatchString(t.Triggers) }

func (s templateStatement) tables(ctx context.Context, lookUp TablesFunc) ([]Table, error) {
	return lookUp(ctx, &arguments(nil).bind([]templateStatement{s}).Statements[0])
}

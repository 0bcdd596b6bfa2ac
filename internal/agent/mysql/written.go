package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// describeTable returns one fact in each row. Its arguments are the literals of the schema and of the table.
const describeTable = `SELECT 'type', table_type FROM information_schema.tables WHERE table_schema = %[1]s AND table_name = %[2]s
	UNION ALL SELECT 'check', '' FROM information_schema.table_constraints
		WHERE table_schema = %[1]s AND table_name = %[2]s AND constraint_type = 'CHECK'
	UNION ALL SELECT 'sequence', '' FROM information_schema.columns
		WHERE table_schema = %[1]s AND table_name = %[2]s AND (extra LIKE '%%auto_increment%%' OR column_default LIKE '%%nextval(%%')`

// These queries are separate from describeTable, because their text has collations that a UNION could not combine.
const (
	foreignKeysOf = `SELECT 'foreign key', column_name FROM information_schema.key_column_usage
		WHERE table_schema = %s AND table_name = %s AND referenced_table_name IS NOT NULL`
	triggersOf = `SELECT 'trigger', action_statement FROM information_schema.triggers
		WHERE event_object_schema = %s AND event_object_table = %s`
	referencesTo = `SELECT 'referenced', '' FROM information_schema.referential_constraints
		WHERE constraint_schema = %s AND referenced_table_name = %s`
)

// writtenTables is the agent's sqlagent.TablesFunc.
func (d *database) writtenTables(ctx context.Context, source *sqlagent.Statement) (tables []sqlagent.Table, err error) {
	ts, err := tokenize(source.SQL)
	if err != nil {
		return nil, err
	}
	for _, written := range writeTargets(ts) {
		err := onSession(ctx, d.db, func(s *session) error {
			t, exists, err := s.describeTarget(ctx, written)
			if exists {
				tables = append(tables, t)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return tables, nil
}

func (s *session) describeTarget(ctx context.Context, written target) (t sqlagent.Table, exists bool, err error) {
	t = sqlagent.Table{
		Schema: cmp.Or(written.schema, s.schema), Name: written.table,
		Inserts: written.events&onInsert != 0, Updates: written.events&onUpdate != 0, Deletes: written.events&onDelete != 0,
	}
	queries := []string{describeTable, foreignKeysOf, triggersOf}
	if t.Deletes { // only if needed, because MariaDB opens every table for this query
		queries = append(queries, referencesTo)
	}
	for _, query := range queries {
		facts, err := s.query(ctx, fmt.Sprintf(query, appendString(nil, []byte(t.Schema)), appendString(nil, []byte(t.Name))))
		if err != nil {
			return t, false, err
		}
		for _, fact := range facts {
			switch value := fact[1]; fact[0] {
			case "type":
				exists, t.IsView = true, value == "VIEW"
			case "check":
				t.HasCheck = true
			case "sequence":
				t.HasSequence = true
			case "foreign key":
				t.ForeignKeys = append(t.ForeignKeys, value)
			case "trigger":
				t.Triggers += value + "\n"
			case "referenced":
				t.Referenced = true
			}
		}
	}
	if s.mariaDB && exists && t.Updates && !t.IsView && !t.HasCheck {
		checks, err := s.mariaDBChecks(ctx, t.Schema, t.Name)
		if err != nil && !hasCode(err, codeTableAccessDenied) { // information_schema does list CHECKs for such an account
			return t, false, err
		}
		t.HasCheck = len(checks) > 0
	}
	return t, exists, nil
}

// writtenColumns is the agent's sqlagent.ColumnsFunc. The server does not say what a function or trigger has written,
// so if indirect is set, the result includes the columns of all small tables.
func writtenColumns(ctx context.Context, tx *sql.Tx, named []sqlagent.Table, indirect bool) (columns []sqlagent.Column, err error) {
	var conditions []string
	for _, t := range named {
		conditions = append(conditions, fmt.Sprintf("table_schema = %s AND table_name = %s",
			appendString(nil, []byte(t.Schema)), appendString(nil, []byte(t.Name))))
	}
	if indirect {
		conditions = append(conditions, fmt.Sprintf(`table_schema = DATABASE() AND table_name IN (SELECT table_name FROM information_schema.tables
			WHERE table_schema = DATABASE() AND engine = 'InnoDB' AND table_rows < %d AND table_name NOT IN ('%s'))`,
			sqlagent.MaxComparedRows/2, strings.Join(agentTables, "', '"))) // table_rows is an estimate
	}
	for _, condition := range conditions {
		found, err := sqlagent.QueryColumns(ctx, tx, `SELECT table_schema, table_name, column_name, column_key = 'PRI'
			FROM information_schema.columns WHERE `+condition+` AND (column_key = 'PRI' OR numeric_precision IS NOT NULL AND data_type <> 'bit')
			AND find_in_set('select', privileges) ORDER BY table_name, ordinal_position`)
		if err != nil {
			return nil, err
		}
		columns = append(columns, slices.DeleteFunc(found, func(c sqlagent.Column) bool { return slices.Contains(columns, c) })...)
	}
	return columns, nil
}

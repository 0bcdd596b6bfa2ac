package mysql

import (
	"context"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

func quoteTable(schema, table string) string {
	escape := strings.NewReplacer("`", "``").Replace
	return "`" + escape(schema) + "`.`" + escape(table) + "`"
}

// mariaDBChecks returns a table's CHECK constraints. MariaDB's information_schema silently omits them if the account's
// privileges were granted on the table instead of its database. The server denies SHOW CREATE TABLE to an account that
// has privileges only on columns.
func (s *session) mariaDBChecks(ctx context.Context, schema, table string) ([]change.Constraint, error) {
	row, err := s.queryRow(ctx, `SET STATEMENT sql_mode = '', sql_quote_show_create = 1 FOR SHOW CREATE TABLE `+quoteTable(schema, table))
	if err != nil {
		return nil, err
	}
	return checksIn(row[1]), nil
}

// checksIn returns the CHECK constraints in the output of SHOW CREATE TABLE. A constraint in a column's definition is
// named after the column.
func checksIn(definition string) (checks []change.Constraint) {
	ts, _ := tokenize(definition) // the server's output is valid under the default sql_mode
	name := ""
	for i := 0; i < len(ts); i++ {
		switch t := ts[i]; {
		case t.kind == tokenName && ts.at(i-1).is("(", ",", "CONSTRAINT"):
			name = t.text
		case t.is("(") && name != "": // skip a default or generated value, whose names do not begin a definition
			i = ts.closing(i)
		case t.is("CHECK") && ts.at(i+1).is("("):
			end := min(ts.closing(i+1), len(ts)-1)
			expression := strings.TrimPrefix(definition[ts[i+1].offset:ts[end].offset], "(")
			checks = append(checks, change.Constraint{Name: name, Kind: change.Check, Expression: expression})
			i = end
		}
	}
	return checks
}

package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/sdk/pghandler"
)

// These warnings are about functions whose effect the agent cannot guarantee. They are only advice, so a role that may not
// read the catalog gets none.

// handlerWarning returns a warning if the isolation level can raise a serialization failure, and a function may catch it.
// Otherwise it returns "".
func (d *database) handlerWarning(ctx context.Context, level sql.IsolationLevel) string {
	if level <= sql.LevelReadCommitted {
		return ""
	}
	var count int
	var examples sql.NullString
	err := d.pool.QueryRow(ctx, `SELECT count(*), array_to_string((array_agg(oid::regprocedure::text ORDER BY proname))[1:5], ', ') `+
		pghandler.Functions+` AND (prolang >= 16384 OR prosrc ~* '(when|or)[[:space:]]+others[[:>:]]')`).Scan(&count, &examples)
	if err != nil || count == 0 {
		return ""
	}
	return fmt.Sprintf("a function with EXCEPTION WHEN OTHERS catches serialization failures, and can then commit without its write "+
		"(%d found, such as %s): have it raise them again, or use --isolation 'read committed'", count, examples.String)
}

// notifies is a pattern for a call of pg_notify or a NOTIFY statement, as opposed to a column with that name.
const notifies = `\mpg_notify"?\s*\(|\mnotify\s+("[^"]+"|[\w%]+)\s*([,;']|$)`

// notificationWarnings returns a warning for each operation that only queries, and calls a function that notifies. Such a
// branch may vote read_only. It is then never prepared, so the server does not reject the notification.
func (d *database) notificationWarnings(ctx context.Context, operations map[string][]string) (warnings []string) {
	rows, _ := d.pool.Query(ctx, `SELECT DISTINCT proname::text `+pghandler.UserFunctions+
		`prosrc ~* $1 END ORDER BY 1`, notifies) // CollectRows returns the error
	functions, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil
	}
	for _, function := range functions {
		call := regexp.MustCompile(`(?i)(^|[^\w$])` + regexp.QuoteMeta(function) + `"?\s*\(`)
		for _, name := range slices.Sorted(maps.Keys(operations)) {
			writes := slices.ContainsFunc(operations[name], func(text string) bool { return !looksLikeQuery(text) })
			if !writes && slices.ContainsFunc(operations[name], func(text string) bool { return call.MatchString(code(text)) }) {
				warnings = append(warnings, fmt.Sprintf("operation %s calls %s, whose notification may be lost in a commit, "+
					"or sent despite an abort: call it in the confirm of a reservation", name, function))
			}
		}
	}
	return warnings
}

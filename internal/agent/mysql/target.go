package mysql

// events is a set of the trigger events that a write can cause.
type events uint8

const (
	onInsert events = 1 << iota
	onUpdate
	onDelete
)

var eventNames = map[string]events{"INSERT": onInsert, "UPDATE": onUpdate, "DELETE": onDelete}

// target is a table or view that a statement may write.
type target struct {
	schema, table string // schema is "" if the name is not qualified
	events        events
}

// modifiers are the keywords that can stand between a write's verb and its table.
var modifiers = []string{"LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "QUICK", "IGNORE"}

// writeTargets returns the tables that a statement or the body of a trigger writes. It includes every table that
// an UPDATE or DELETE joins, but none that only a subquery reads.
func writeTargets(ts tokens) (targets []target) {
	for i, t := range ts {
		if !t.is("INSERT", "REPLACE", "UPDATE", "DELETE") || ts.at(i-1).is("FOR", "KEY") {
			continue
		}
		rest := ts[i+1:]
		for rest.at(0).is(modifiers...) || rest.at(0).is("INTO") {
			rest = rest[1:]
		}
		switch {
		case t.is("UPDATE"):
			targets = append(targets, tableList(rest, onUpdate)...)
		case t.is("DELETE"):
			targets = append(targets, tableList(rest[rest.find("FROM")+1:], onDelete)...)
		case !rest.at(0).isName(): // the string function INSERT or REPLACE
		case t.is("REPLACE"):
			targets = append(targets, tableName(rest, onInsert|onDelete))
		case isUpsert(rest):
			targets = append(targets, tableName(rest, onInsert|onUpdate))
		default:
			targets = append(targets, tableName(rest, onInsert))
		}
	}
	return targets
}

// isUpsert reports whether the rest of an INSERT has ON DUPLICATE KEY UPDATE.
func isUpsert(rest tokens) bool {
	at := rest.find("UPDATE", ";")
	return rest.at(at).is("UPDATE") && rest.at(at-1).is("KEY")
}

// viewTargets returns the tables that a write to the view with the given definition may change.
func viewTargets(definition tokens, e events) []target {
	from := definition.find("FROM")
	if from < 0 {
		return nil
	}
	return tableList(definition[from+1:], e)
}

// tableList returns the tables in the list of joined tables at the start of ts.
func tableList(ts tokens, e events) (targets []target) {
	expectTable := true
	for i := 0; i < len(ts); i++ {
		switch t := ts[i]; {
		case t.is("SET", "WHERE", "ORDER", "LIMIT", "RETURNING", ";"):
			return targets
		case t.is(",", "JOIN", "STRAIGHT_JOIN"), t.is("USING") && !ts.at(i+1).is("("):
			expectTable = true
		case t.is("(") && expectTable && !ts.at(i+1).is("SELECT", "WITH"): // nested joins
		case t.is("("):
			i, expectTable = ts.closing(i), false
		case expectTable && t.isName():
			targets, expectTable = append(targets, tableName(ts[i:], e)), false
		}
	}
	return targets
}

// tableName reads the name at the start of ts, which may be qualified.
func tableName(ts tokens, e events) target {
	if ts.at(1).is(".") {
		return target{ts[0].text, ts.at(2).text, e}
	}
	return target{"", ts[0].text, e}
}

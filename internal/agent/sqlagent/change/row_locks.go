package change

import "slices"

// A group runs many calls in one database transaction. On InnoDB, that transaction could deadlock with an application's UPDATE of
// a single row in two ways, and the server would choose the UPDATE as the victim:
//
//   - A foreign key, or a subquery of a DELETE, takes a shared lock on the row. The UPDATE queues behind that lock. A later call
//     then needs the row exclusively, and queues behind the UPDATE.
//   - A confirm or cancel locks the row by its primary key. The UPDATE locks the row's entry in another index, and waits for the
//     row. A later reserve then needs that entry.
//
// So a phase first locks such a row as the UPDATE would: exclusively, and through the other index. PostgreSQL needs none of this,
// because it locks only rows, and its foreign keys do not block an update of other columns.

// lockRow returns a query that locks the row which meets the conditions, if there is one. The conditions must name a unique key.
func (w *writer) lockRow(t *Table, conditions []string) []statement {
	if !w.locksIndexEntries || t.DeniesLocks {
		return nil
	}
	return []statement{w.anyRows("SELECT 1 FROM " + w.qualified(t) + w.where(nil, conditions...) + w.forUpdate())}
}

// lockParents returns the queries that must precede a write of some values, which are by the names of their columns. It locks only
// the parents that the file updates, because no later call could need another one exclusively.
func (w *writer) lockParents(values map[string]string) (locks []statement) {
	for _, k := range w.table.Constraints {
		at := slices.IndexFunc(w.file.changes, func(other *change) bool { return other.updates() && k.refersTo(other.table) })
		if at < 0 || !w.file.changes[at].table.hasKey(k.ParentColumns) {
			continue
		}
		var conditions []string
		for i, name := range k.Columns {
			if value, isWritten := values[name]; isWritten {
				conditions = append(conditions, w.quote(k.ParentColumns[i])+" = "+value)
			}
		}
		if len(conditions) == len(k.Columns) {
			locks = append(locks, w.lockRow(w.file.changes[at].table, conditions)...)
		}
	}
	return locks
}

// lockByKeyFirst begins each phase that would lock the change's row in another way with a lock through the change's key.
func (w *writer) lockByKeyFirst() {
	prepend := func(phase *[]statement, isNeeded bool) {
		if isNeeded && len(*phase) > 0 {
			*phase = append(w.lockRow(w.table, w.hasKey(w.key)), *phase...)
		}
	}
	prepend(&w.reserve, w.found != nil && w.isHeld())
	prepend(&w.confirm, w.found != nil || w.sharesRow)
	prepend(&w.cancel, w.found != nil)
}

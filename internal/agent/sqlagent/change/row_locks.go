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
// So a phase that updates a row first locks it as the UPDATE would: exclusively, and through the other index. A phase that only
// refers to a parent must not do that, because it would wait for each open transaction that has inserted a child. It lists the
// parent in its Footprint instead, and the agent runs a later update of that row in another group.
//
// PostgreSQL needs none of this, because it locks only rows, and its foreign keys do not block an update of other columns.

// Footprint has the rows that one phase of an operation locks. It is empty if the dialect needs none.
type Footprint struct {
	Updates []Row
	Shares  []Row // the parent rows that the phase refers to, if the file updates their table
}

// Row names a row by the key that the file uses for its table.
type Row struct {
	Table TableName
	Key   []KeyPart
}

// KeyPart is a parameter, or else a constant.
type KeyPart struct{ Param, Constant string }

func rowOf(t *Table, key []field) Row {
	row := Row{Table: TableName{t.Schema, t.Name}}
	for _, f := range key {
		row.Key = append(row.Key, KeyPart{f.param, f.text})
	}
	return row
}

// lockRow returns a query that locks the row which meets the conditions, if there is one. The conditions must name a unique key.
func (w *writer) lockRow(t *Table, conditions []string) []statement {
	if !w.locksIndexEntries || t.DeniesLocks {
		return nil
	}
	return []statement{w.anyRows("SELECT 1 FROM " + w.qualified(t) + w.where(nil, conditions...) + w.forUpdate())}
}

// references returns the values by which the change's foreign keys refer to the table of another change, in the order
// of the other change's key.
func (ch *change) references(other *change) (keys [][]field) {
	written := ch.values
	if ch.accepts("to") {
		written = []field{{ch.column, ch.to}}
	}
	for _, k := range ch.table.Constraints {
		child := selectFields(written, k.Columns)
		if child == nil || !other.updates() || !k.refersTo(other.table) || !sameSet(k.ParentColumns, namesOf(other.key)) {
			continue
		}
		var key []field
		for _, f := range other.key {
			key = append(key, child[slices.Index(k.ParentColumns, f.Name)])
		}
		keys = append(keys, key)
	}
	return keys
}

func (ch *change) updatesAtReserve() bool { return ch.updates() && !ch.writesAtConfirm }

func (ch *change) updatesAtConfirm() bool {
	return ch.updates() && (ch.writesAtConfirm || len(ch.touch) > 0 || ch.isHeld() && ch.counts())
}

// lockParents returns the queries that must precede the write of a foreign key. It locks only the parents that the
// operation updates in the same phase, unless an earlier change has surely locked them. The confirm of a held change
// does not count as such a lock, because it may skip its row.
func (w *writer) lockParents() (locks []statement) {
	for i, other := range w.file.changes {
		isLater := i > slices.Index(w.file.changes, w.change)
		isNeeded := isLater && other.updatesAtReserve()
		if w.writesAtConfirm {
			isNeeded = (isLater || other.isHeld()) && other.updatesAtConfirm()
		}
		isItsRow := func(key []field) bool {
			return slices.EqualFunc(key, other.key, func(a, b field) bool { return a.operand == b.operand })
		}
		if isNeeded && other.operation == w.operation && slices.ContainsFunc(w.references(other), isItsRow) {
			locks = append(locks, w.lockRow(other.table, w.hasKey(other.key))...)
		}
	}
	return locks
}

// footprints returns the footprint of each phase of an operation, by the phase's key in the YAML.
func (c *compiler) footprints(writers []*writer) map[string]Footprint {
	if !c.Dialect.locksIndexEntries {
		return nil
	}
	var reserve, confirm, cancel Footprint
	for _, w := range writers {
		writing := &reserve
		if w.writesAtConfirm {
			writing = &confirm
		}
		for _, other := range c.changes {
			for _, key := range w.references(other) {
				row := rowOf(other.table, key)
				if !slices.ContainsFunc(writing.Shares, func(r Row) bool { return r.Table == row.Table && slices.Equal(r.Key, row.Key) }) {
					writing.Shares = append(writing.Shares, row)
				}
			}
		}
		add := func(phase *Footprint, locks bool) {
			if locks && w.updates() {
				phase.Updates = append(phase.Updates, rowOf(w.table, w.key))
			}
		}
		add(&reserve, w.updatesAtReserve())
		add(&confirm, w.updatesAtConfirm() || len(w.confirm) > 0 && (w.found != nil || w.sharesRow)) // see lockByKeyFirst
		add(&cancel, len(w.cancel) > 0)
	}
	return map[string]Footprint{"reserve": reserve, "confirm": confirm, "cancel": cancel}
}

// lockByKeyFirst prepends a query that locks the row through the change's key. It does so for each phase that would
// otherwise lock the row in another way.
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

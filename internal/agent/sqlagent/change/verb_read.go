package change

// readVerb returns a column. Its shared lock waits for the open changes of the row, so it sees only final values.
//
//	reserve   selects the column
type readVerb struct{}

func (readVerb) profile() profile {
	return profile{keyword: "read", options: []string{"by", "if"}, access: readsRow, seesColumn: true}
}

func (readVerb) check(*compiler, *change) error { return nil }

func (readVerb) locks(c *compiler, ch *change) []lock { return []lock{c.rowLock(ch, shared)} }

func (readVerb) write(w *writer) {
	if len(w.conditions) > 0 {
		w.testRow(w.conditionGuards())
	}
	w.require("SELECT "+w.quote(w.column.Name)+" FROM "+w.qualified(w.table)+w.where(w.key, w.tests...), w.notFound())
	w.reserve[len(w.reserve)-1].isRead = true
	w.keepFacts() // needed only if an append refers to the row
}

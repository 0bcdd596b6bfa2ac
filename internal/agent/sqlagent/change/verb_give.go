package change

// giveVerb adds an amount. The worst case is that the amount never arrives, so only the confirm adds it.
//
//	reserve   tests the row
//	confirm   column + amount
type giveVerb struct{}

func (giveVerb) profile() profile {
	return profile{
		keyword: "give", options: []string{"by", "amount", "max_amount", "nulls", "if", "touch", "version", "acknowledge"},
		access: updatesRow, writesAtConfirm: true, needsRoom: true, merges: true,
	}
}

func (giveVerb) check(c *compiler, ch *change) error { return c.checkAdding(ch) }

func (v giveVerb) locks(c *compiler, ch *change) []lock { return c.counterLock(v, ch) }

func (giveVerb) conflict(_, _ *change) string { return "" }

func (v giveVerb) write(w *writer) {
	w.noteRoom()
	w.count(v)
}

func (giveVerb) guards(w *writer) []guard { return append(w.notNull(w.column), w.hasRoom()) }

func (giveVerb) limits(*writer, string) ([]string, refusal) { return nil, refusal{} }

func (giveVerb) assignments(w *writer, amount string) assignments {
	return assignments{confirm: w.added(amount)}
}

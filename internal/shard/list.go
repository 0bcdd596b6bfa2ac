package shard

import (
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

// DefaultTimeoutMs is the timeout of a transaction that names none.
func (s *Shard) DefaultTimeoutMs() uint32 { return s.cfg.DefaultTimeoutMs }

// Listed is how a transaction stands in lists. The driver keeps those beside the shard, so
// that a page costs the shard no more than what is on it.
type Listed struct {
	ID  txnid.ID
	Txn *txn.Txn // nil: it is forgotten

	// What the record said when the shard stood still: one that has not ended goes on changing.
	Status   txn.Status
	Marked   bool         // listed among the hazards
	Posted   bool         // it has actions in the outbox
	Branches []txn.Branch // only the names of their services may be read

	Unrecorded bool // that it has ended: the record follows, or this was a leader's who is deposed
}

func listed(t *txn.Txn) Listed {
	return Listed{ID: t.ID, Txn: t, Status: t.Status, Marked: t.Marked(), Posted: t.Posted(), Branches: t.Branches}
}

// relist notes what an effect changes in lists. An entry often has several effects on one
// transaction, one behind the other: the last one counts.
func (s *Shard) relist(e *txn.Effect) {
	var l Listed
	switch {
	case e.Kind == txn.EffectForgotten:
		l.ID = e.ID
	case e.Txn == nil:
		return
	default:
		l = listed(e.Txn)
	}
	if last := len(s.out.Listed) - 1; last >= 0 && s.out.Listed[last].ID == l.ID {
		s.out.Listed[last] = l
		return
	}
	s.out.Listed = append(s.out.Listed, l)
}

// relistEnded notes a transaction whose end is told before it is recorded, or is told no more.
func (s *Shard) relistEnded(r *run, told bool) {
	l := listed(r.t)
	if l.Unrecorded = told; told {
		l.Status = r.end()
	}
	s.out.Listed = append(s.out.Listed, l)
}

// Listed tells how every transaction stands, in no order: to begin with, and behind Restore.
func (s *Shard) Listed() []Listed {
	all := make([]Listed, 0, s.st.Live()+s.st.Done())
	s.st.Each(func(t *txn.Txn) { all = append(all, listed(t)) })
	return all
}

// Views tells of those that are still there and match.
func (s *Shard) Views(found []*txn.Txn, match func(*txn.Txn) bool) []*View {
	views := make([]*View, 0, len(found))
	for _, t := range found {
		if t = s.st.Get(t.ID); t == nil {
			continue
		}
		if v := s.view(t, false); match(&v.Txn) {
			views = append(views, v)
		}
	}
	return views
}

// InDoubt counts decided transactions that have not ended and returns the log
// time of the oldest such decision in Unix ms; 0 if there is none.
func (s *Shard) InDoubt() (n int, oldestMs uint64) {
	for _, r := range s.runs { // order does not matter: a count and a minimum
		if r.t.Status.Decided() {
			n++
			if oldestMs == 0 || r.t.DecidedMs < oldestMs {
				oldestMs = r.t.DecidedMs
			}
		}
	}
	return n, oldestMs
}

// StuckUndos counts the undos that have failed for long.
func (s *Shard) StuckUndos() (n int) {
	for _, p := range s.participants.byService { // order does not matter: a sum
		n += p.stuck
	}
	return n
}

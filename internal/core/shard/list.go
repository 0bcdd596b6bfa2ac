package shard

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// DefaultTimeoutMs returns the timeout of a transaction that specifies none.
func (s *Shard) DefaultTimeoutMs() uint32 { return s.cfg.DefaultTimeoutMs }

// ListEntry is a transaction's entry in the index from which transactions are listed. The driver maintains that index
// outside the shard, so that the shard's work for one page of results is proportional to the size of the page.
type ListEntry struct {
	ID  txnid.ID
	Txn *txn.Txn // nil if the transaction is forgotten

	// The fields below are copied from Txn inside the shard's loop, because the shard keeps changing Txn until the
	// transaction has ended and has delivered its messages.
	Status        txn.Status
	NeedsOperator bool         // the transaction is listed among the hazards
	InOutbox      bool         // the transaction has undelivered after-commit actions
	Branches      []txn.Branch // only the service names may be read

	// Unrecorded is true if Status shows the transaction as ended although its ACK records are not yet applied. The
	// records will follow, unless the leader has been deposed.
	Unrecorded bool
}

func listEntryOf(t *txn.Txn) ListEntry {
	return ListEntry{ID: t.ID, Txn: t, Status: t.Status, NeedsOperator: t.NeedsOperator(), InOutbox: t.InOutbox(), Branches: t.Branches}
}

// relist adds the transaction that an effect has changed to Ready.Listed. A log entry often has consecutive effects on
// the same transaction, and then only the last update is kept.
func (s *Shard) relist(e *txn.Effect) {
	var l ListEntry
	switch {
	case e.Kind == txn.EffectForgotten:
		l.ID = e.ID
	case e.Txn == nil:
		return
	default:
		l = listEntryOf(e.Txn)
	}
	if last := len(s.out.Listed) - 1; last >= 0 && s.out.Listed[last].ID == l.ID {
		s.out.Listed[last] = l
		return
	}
	s.out.Listed = append(s.out.Listed, l)
}

// relistEnded lists a transaction as ended before its ACKs are applied. If reported is false, it reverts the listing to
// the recorded status instead.
func (s *Shard) relistEnded(r *run, reported bool) {
	l := listEntryOf(r.t)
	l.Unrecorded = reported
	if reported {
		l.Status = r.finalStatus()
	}
	s.out.Listed = append(s.out.Listed, l)
}

// ListEntries returns the entries of all transactions, in no particular order. The driver calls it at startup and
// after Restore.
func (s *Shard) ListEntries() []ListEntry {
	all := make([]ListEntry, 0, s.st.Live()+s.st.Done())
	s.st.Each(func(t *txn.Txn) { all = append(all, listEntryOf(t)) })
	return all
}

// Views returns the views of the transactions in found that still exist and satisfy match.
func (s *Shard) Views(found []*txn.Txn, match func(*txn.Txn) bool) []*View {
	views := make([]*View, 0, len(found))
	for _, t := range found {
		t = s.st.Get(t.ID)
		if t == nil {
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

// StuckUndos returns the number of stuck undos.
func (s *Shard) StuckUndos() (n int) {
	for _, p := range s.participants.byService { // order does not matter: a sum
		n += p.stuck
	}
	return n
}

// FinalView returns the view of a forgotten transaction. It may be called outside the shard's loop.
func FinalView(t *txn.Txn) *View {
	return &View{Txn: *t, Branches: make([]BranchView, len(t.Branches))}
}

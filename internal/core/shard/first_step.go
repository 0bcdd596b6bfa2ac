package shard

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A begin may carry the first step (see Submit.HasStep). Its request waits for the OPEN as any begin does, and from then on
// as a step does: until the locks are held or the transaction is decided. A repeated begin takes the same path, and so gets
// new tickets for the same branches.

// continueAsStep turns a begin's waiter into the waiter of the step that the begin carries. It returns false after it has
// rejected the request, because the transaction has another first step or none. A decided transaction no longer lists its
// steps, and a submitted one has none, so their waiters stay as they are.
func (s *Shard) continueAsStep(t *txn.Txn, w *waiter) bool {
	if w.kind != waitSubmit || w.step == 0 || !t.Interactive || t.Status.Decided() {
		return true
	}
	if step := t.FindStep(w.step); step == nil || step.Digest != w.digest {
		s.notice(Notice{Kind: NoticeRejected, Reason: reason.IDConflict})
		err := reason.New(reason.IDConflict, "retry the request unchanged; new work needs a new id",
			"transaction %s did not begin with these branches and keys", t.ID)
		s.reply(Reply{Token: w.token, Err: err, View: s.view(t, false)})
		return false
	}
	w.kind, w.recorded = waitStep, true
	return true
}

package assent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// An abort is reported at the decision, while the coordinator is still undoing the transaction's
// actions. Actions hold no locks unless they name some, so a retry could overtake those undos: it
// would be refused because of its own earlier booking, or have its new booking cancelled.

const (
	// undoTimeout bounds the wait for the undos of one attempt. It exceeds the minute after which the
	// coordinator reports an undo as stuck, or a doubted action as a hazard.
	undoTimeout    = 90 * time.Second
	maxUndoBackoff = 250 * time.Millisecond
)

var errHazard = errors.New("it is a hazard, so part of its work may still be in effect")

// awaitUndone returns nil once nothing that the aborted transaction did is in effect any more, and
// otherwise why it must not be retried.
func (tx *Tx) awaitUndone(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, undoTimeout)
	defer cancel()
	t := tx.atAbort.Load()
	policy := backoff.Of(initialBackoff, maxUndoBackoff)
	for pause := policy.First; ; pause = policy.Next(pause) {
		switch {
		case t == nil: // the abort was reported by another service's step
		case t.hazardous():
			return errHazard
		case t.Aborted() && !slices.ContainsFunc(t.Branches, Branch.awaitsUndo):
			return nil
		case !sleep(ctx, pause):
			return fmt.Errorf("its actions are not undone yet: %s", t.waits())
		}
		now, err := tx.c.transactionCall(ctx, tx.id, http.MethodGet, tx.path(""), nil)
		switch {
		case forgotten(err): // only ended transactions without an open hazard are forgotten
			return nil
		case err != nil: // as text: an *Error in the chain would mean that nothing was changed
			return fmt.Errorf("it is unknown whether its actions are undone: %s", err.Error())
		}
		t = now
	}
}

// awaitsUndo reports whether a branch of an aborted transaction is an action that may still be in
// effect. States of newer coordinators count as unfinished.
func (b Branch) awaitsUndo() bool {
	return b.When == beforeCommit && !slices.Contains([]string{"undone", "refused", "not_contacted", "dropped"}, b.State)
}

// hazardous reports whether a participant's outcome may differ from the decision. That stays true
// after an operator has resolved the hazard: the client cannot know what the operator did.
func (t *Transaction) hazardous() bool {
	return t.Hazard || t.Restored || slices.ContainsFunc(t.Branches, func(b Branch) bool { return b.State == "hazard" })
}

// abortIn returns the abort that a response about this transaction reports, or nil.
func (tx *Tx) abortIn(t *Transaction) error {
	if t.ID == tx.id && t.Aborted() {
		tx.atAbort.Store(t)
	}
	return t.err()
}

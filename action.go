package assent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// This file implements actions: work that a service performs without preparing it.

// When specifies when an action runs.
type When string

// AfterCommit makes an action run after the commit even if it has an undo.
const AfterCommit When = "after_commit"

// beforeCommit is the When of a branch whose action is undone if the transaction aborts.
const beforeCommit When = "before_commit"

// request is the wire form of an Operation.
type request struct {
	Operation
	When  When   `json:"when,omitempty"`
	Delay string `json:"delay,omitempty"`
}

func (o *Operation) request() request {
	r := request{Operation: *o, When: o.When}
	if o.Delay != 0 { // the coordinator rejects a negative delay
		r.Delay = o.Delay.String()
	}
	return r
}

// Act runs an action immediately and returns its result. The service must have registered an undo
// (a compensation) for it, which runs if the transaction does not commit. Act locks only the given
// keys. To run the action at commit time, after the other branches are prepared, pass it to Do
// without Now.
func (tx *Tx) Act(ctx context.Context, service, action string, payload any, locks ...Lock) (json.RawMessage, error) {
	results, err := tx.Do(ctx, StepOperation{Operation{Service: service, Action: action, Payload: payload, Locks: locks}, true})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// AfterCommit schedules an action to run if the transaction commits, once its participants have
// applied the commit. The action is retried until it succeeds. Run does not wait for it.
func (tx *Tx) AfterCommit(ctx context.Context, service, action string, payload any) error {
	_, err := tx.Do(ctx, StepOperation{Operation{Service: service, Action: action, Payload: payload, When: AfterCommit}, false})
	return err
}

// AfterCommitInOrder is like AfterCommit, with an order key. See Operation.Order.
func (tx *Tx) AfterCommitInOrder(ctx context.Context, service, action, order string, payload any) error {
	_, err := tx.Do(ctx, StepOperation{Operation{Service: service, Action: action, Payload: payload, When: AfterCommit, Order: order}, false})
	return err
}

// check is the action that the coordinator calls for the outcome when the client is silent.
type check struct {
	Service string `json:"service"`
	Action  string `json:"action"`
	Payload any    `json:"payload"`
}

// WithCheck ties the transaction to a local transaction that the function commits itself. The
// function first declares the follow-up work with Tx.AfterCommit. The only other step allowed is one
// Tx.Lock before that, which makes messages with an order key follow the local commits. The follow-up
// work runs once the function has returned nil. If the function fails or its process dies, the
// coordinator waits for the idle timeout and then calls the given action: success commits the
// transaction, and a refusal aborts it. Run therefore does not roll back, because a local commit
// that returned an error may still have succeeded.
//
// The local transaction must insert a row that the action looks for, and the action must insert that
// row itself before it refuses. Package participant does both, with Mark and Marked.
func WithCheck(service, action string, payload any) Option {
	return func(o *options) { o.check = &check{service, action, payload} }
}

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

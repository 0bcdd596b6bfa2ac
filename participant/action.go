package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Action is work that a service performs directly, without preparing it first. Its functions run in
// a local transaction that this package begins and ends. They must do all their work through tx and
// must not end it. They may be run again in a new transaction if the database requires a retry. Each
// takes effect at most once, however often the coordinator calls it. For an effect outside the
// database, use an ExternalAction.
//
//	(no row) ── do ──► committed ── undo ──► rolled_back
//	   │ │                                        ▲
//	   │ └── do: No ──► refused                   │
//	   └────────── undo: the tombstone ───────────┘
//
// ctx carries the id of the action's transaction; see TransactionFromContext. Prefer to set the functions with WithDo,
// WithUndo and WithValidate, which decode the payload, and never drop one of its fields.
type Action struct {
	// Do performs the action. The result, a JSON value or nil, is passed to the client and to Undo.
	//
	// An error created by No refuses the action and discards the writes to tx. If the action has an
	// Undo, the refusal is permanent and aborts the transaction. An action that runs after the commit
	// cannot refuse, whether or not it has an Undo: it is retried, as after any other error.
	Do func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (result json.RawMessage, err error)

	// Undo is the compensation: it reverses Do after the transaction has aborted. It cannot refuse,
	// and is retried without limit after an error. If Do has not taken effect, Undo is not called, and
	// any later attempt of the action is refused. If Undo is nil, the action cannot be undone and
	// therefore runs after the commit.
	Undo func(ctx context.Context, tx *sql.Tx, payload, result json.RawMessage) error

	// Validate, if set, checks the payload of an action that will run after the commit, while the
	// transaction can still abort. It must change nothing, and may be called several times or not at
	// all. An error created by No aborts the transaction. Any other error, or no response within one
	// second, lets the transaction proceed, so Do must not rely on Validate.
	Validate func(ctx context.Context, payload json.RawMessage) error

	// Params and Locks declare the lock keys of an action that has an Undo, as those of an Operation do.
	Params map[string]string
	Locks  []LockTemplate

	// Timeout bounds each attempt of Do and Undo, and extends the default timeout of a transaction that may undo the
	// action. The default is the coordinator's prepare timeout.
	Timeout time.Duration

	types    payloadTypes
	marked   bool            // the action is the check for Mark; see Marked
	external *ExternalAction // takes the place of Do and Undo
}

func (a *Action) hasUndo() bool { return a.Undo != nil || a.external != nil && a.external.Undo != nil }

const maxActions = 256 // per service; matches the coordinator's limit

var actionName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

func checkActions(actions map[string]Action) error {
	if len(actions) > maxActions {
		return fmt.Errorf("Config.Actions: %d actions, more than the limit of %d", len(actions), maxActions)
	}
	for name, a := range actions { // in any order: one error is enough
		switch {
		case !actionName.MatchString(name):
			return fmt.Errorf("Config.Actions: %q is not a valid action name: "+
				"use 1 to 63 characters from a-z, 0-9, '.', '_' and '-', starting with a letter or digit", protocol.Clip(name, 64))
		case a.Do == nil && !a.marked && a.external == nil:
			return fmt.Errorf("Config.Actions: %s has no Do", name)
		case a.Timeout < 0:
			return fmt.Errorf("Config.Actions: %s has a negative Timeout", name)
		case !a.hasUndo() && len(a.Params)+len(a.Locks) > 0:
			return fmt.Errorf("Config.Actions: %s has Params or Locks but no Undo: it runs after the commit, when no locks are held", name)
		}
	}
	return nil
}

// onlyActions stands in for the Handler or Preparer of a service that has neither.
type onlyActions struct{}

func (onlyActions) Prepare(context.Context, *sql.Tx, Branch) ([]json.RawMessage, error) {
	return nil, No("the service has only actions and does not support prepare")
}
func (onlyActions) Commit(context.Context, *sql.Tx, Branch) error   { return errNothingPrepared }
func (onlyActions) Rollback(context.Context, *sql.Tx, Branch) error { return errNothingPrepared }

var errNothingPrepared = errors.New("the service has only actions, but a branch is prepared in its database: " +
	"run it with the Handler that prepared it")

// do runs the call's action, or returns its stored outcome. A vote of yes or read_only means success.
func (p *Participant) do(ctx context.Context, c *Call) (backend.Vote, error) {
	return carryChecked(ctx, p, c, func(ctx context.Context) (backend.Vote, error) {
		if c.action.marked {
			return p.checkMark(ctx, c)
		}
		call := c.as(outcome.Do)
		v, err := p.workOrRefuse(ctx, c, call)
		if err == nil && v.Vote == outcome.Yes {
			err = p.actions.AwaitDurable(ctx, call, outcome.Committed)
		}
		return v, err
	})
}

var errResultTooLarge = errors.New("the action has succeeded, but its result is too large")

// perform runs Do.
func (a *Action) perform(ctx context.Context, tx *sql.Tx, c *Call) ([]json.RawMessage, error) {
	ctx, err := ContextWithTransaction(ctx, c.Transaction)
	if err != nil {
		return nil, err
	}
	result, err := a.Do(ctx, tx, c.Operations[0])
	if err == nil && c.mayRefuse() && len(result) > maxResultsBytes {
		no := No(fmt.Sprintf("the result of the action has %d bytes, more than the limit of %d", len(result), maxResultsBytes))
		return nil, errors.Join(errResultTooLarge, no)
	}
	return []json.RawMessage{result}, err
}

// mayRefuse reports whether a refusal of the call is final and must be stored. An action that runs
// after the commit is retried until it succeeds.
func (c *Call) mayRefuse() bool { return c.action == nil || c.action.Undo != nil && !c.AfterCommit }

// undo undoes the call's action, or leaves a tombstone if it has not run.
func (p *Participant) undo(ctx context.Context, c *Call) error {
	a, call := p.actions, c.as(outcome.Undo)
	var step backend.Step
	err := a.DB.Transact(ctx, a.Working, func(tx *sql.Tx) (_ bool, err error) {
		step, err = a.Enter(ctx, tx, call)
		if err != nil || !step.Work {
			return true, err
		}
		if err := c.blocked(); err != nil {
			return false, err
		}
		result := json.RawMessage("null")
		if len(step.Results) > 0 {
			// Use the stored result, not the one in the call: the undo may have been sent before do responded.
			result = step.Results[0]
		}
		ctx, err := ContextWithTransaction(ctx, c.Transaction)
		if err != nil {
			return false, err
		}
		return true, a.RunGuarded(ctx, tx, call, step.Row.State, func() error { return c.action.Undo(ctx, tx, c.Operations[0], result) })
	})
	if err != nil {
		return err
	}
	return a.AwaitDurable(ctx, call, step.Row.State)
}

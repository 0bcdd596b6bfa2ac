package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Action is something that a service does at once, without preparing it first. Its functions
// run in a local transaction that the package begins and ends: they must do all their work
// through tx and must not end it, and may be run again in a fresh one when the database asks
// for a retry. Each takes effect at most once, however often it is asked for.
//
//	(no row) ── do ──► committed ── undo ──► rolled_back
//	   │ │                                        ▲
//	   │ └── do: No ──► refused                   │
//	   └────────── undo: the tombstone ───────────┘
//
// The transaction that it belongs to is that of ctx: see TransactionFromContext.
type Action struct {
	// Do does it. The result, a JSON value or nil, goes to the client and to Undo.
	//
	// An error made by No refuses, and what was written to tx is discarded. The refusal of an action
	// with an Undo holds for ever, and aborts the transaction. An action that follows the commit, with
	// an Undo or without, has no right to refuse: it is asked again, as after any other error.
	Do func(ctx context.Context, tx *sql.Tx, payload json.RawMessage) (result json.RawMessage, err error)

	// Undo undoes what Do has done, after the transaction was aborted. It has no right to refuse: after
	// an error it is called again, without limit. It is not called where Do has not taken effect; that
	// refuses from then on. Nil: the action cannot be undone, and so is done after the commit.
	Undo func(ctx context.Context, tx *sql.Tx, payload, result json.RawMessage) error

	marked bool // it answers for Mark
}

// The phases of an action. They are apart from the contract of prepared branches.
const (
	phaseDo   Phase = "do"
	phaseUndo Phase = "undo"
)

const (
	outcomeTable = "assent_outcome"
	actionTable  = "assent_action"
	maxActions   = 256 // of a service, as the coordinator has it
)

var actionName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

func checkActions(actions map[string]Action) error {
	if len(actions) > maxActions {
		return fmt.Errorf("Config.Actions: %d actions, more than the limit of %d", len(actions), maxActions)
	}
	for name, a := range actions { // in any order: one error will do
		switch {
		case !actionName.MatchString(name):
			return fmt.Errorf("Config.Actions: %q is not the name of an action: 1 to 63 characters a-z, 0-9, '.', '_' and '-', the first a letter or digit", clip(name, 64))
		case a.Do == nil && !a.marked:
			return fmt.Errorf("Config.Actions: %s has no Do", name)
		}
	}
	return nil
}

// onlyActions stands for the Handler or Preparer of a service that has none.
type onlyActions struct{}

func (onlyActions) Prepare(context.Context, *sql.Tx, Branch) ([]json.RawMessage, error) {
	return nil, No("the service has actions alone, and prepares nothing")
}
func (onlyActions) Commit(context.Context, *sql.Tx, Branch) error   { return errNothingPrepared }
func (onlyActions) Rollback(context.Context, *sql.Tx, Branch) error { return errNothingPrepared }

var errNothingPrepared = errors.New("the service has actions alone, but a branch is prepared in its database: run it with the Handler that prepared it")

// ofActions is the participant that the actions of p are: of the same database and by the same
// rules, with outcome rows in a table of its own. A prepared branch is forgotten before the actions
// of its transaction are, and versions that know no actions delete rows by that alone.
func (p *Participant) ofActions() *Participant {
	a := &Participant{
		cfg: p.cfg, log: p.log, identity: p.identity, bind: p.bind,
		acts: true, table: actionTable, places: p.places + actionPlaces,
		writer: p.writer, waiting: p.waiting,
		working: p.working, bookkeeping: p.bookkeeping, background: p.background,
	}
	if a.cfg.Dialect.prepared { // nothing of an action is
		a.cfg.Dialect = PostgreSQL()
	}
	a.working.maxTries = maxTries
	a.cfg.Handler, a.cfg.Preparer = nil, nil
	a.queries = a.cfg.Dialect.queries(bounds{p.cfg.LockTimeout, p.cfg.StatementTimeout})
	for _, query := range a.queries.all() {
		*query = strings.ReplaceAll(*query, outcomeTable, actionTable)
	}
	a.works.start(a)
	a.open.start(a)
	return a
}

// actionSchema creates what is missing for actions.
func (d *Dialect) actionSchema() []string {
	var schema []string
	for _, statement := range d.schema {
		schema = append(schema, strings.ReplaceAll(statement, outcomeTable, actionTable))
	}
	return schema
}

// do does the call's action, or repeats what came of it. The vote is yes or read_only if it is done.
func (p *Participant) do(ctx context.Context, c *Call) (Vote, error) {
	if c.action.marked {
		return p.actions.isMarked(ctx, c)
	}
	return p.actions.Prepare(ctx, c)
}

// perform runs Do.
func (a *Action) perform(ctx context.Context, tx *sql.Tx, c *Call) ([]json.RawMessage, error) {
	ctx, err := ContextWithTransaction(ctx, c.Transaction)
	if err != nil {
		return nil, err
	}
	result, err := a.Do(ctx, tx, c.Operations[0])
	if err == nil && c.mayRefuse() && len(result) > maxResultsBytes {
		return nil, No(fmt.Sprintf("the result of the action has %d bytes, more than the limit of %d", len(result), maxResultsBytes))
	}
	return []json.RawMessage{result}, err
}

// mayRefuse reports whether a refusal of the call is an answer that must hold. What follows a commit
// is asked again until it is done.
func (c *Call) mayRefuse() bool { return c.action == nil || c.action.Undo != nil && !c.afterCommit }

// undo undoes what the call's action has done, or leaves a tombstone.
func (p *Participant) undo(ctx context.Context, c *Call) error {
	a := p.actions
	_, err := Carry(ctx, a, c, func(ctx context.Context) (Vote, error) {
		if err := a.ours(ctx, c); err != nil {
			return Vote{}, err
		}
		a.forget.note(c)
		err := a.transact(ctx, a.working, func(tx *sql.Tx) (bool, error) {
			err := a.undoIn(ctx, tx, c)
			return err == nil, err
		})
		if err == nil && !a.alone.Load() {
			err = a.replicated(ctx)
		}
		return Vote{}, err
	})
	return err
}

func (p *Participant) undoIn(ctx context.Context, tx *sql.Tx, c *Call) error {
	_, inserted, err := p.insertRow(ctx, tx, c, row{state: stateRolledBack, token: c.Token, term: c.Term})
	if err != nil {
		return err
	}
	if _, err := p.isForgotten(ctx, tx, c); err != nil || inserted {
		return err
	}
	r, err := p.readRow(ctx, tx, p.queries.lock, c)
	switch {
	case err != nil:
		return err
	case r == nil:
		return errRaced
	case r.state != stateCommitted: // undone before, or it has done nothing
		return p.admit(ctx, tx, c, r, r.state)
	}
	if err := p.admit(ctx, tx, c, r, stateRolledBack); err != nil {
		return err
	}
	result := json.RawMessage("null")
	if len(r.results) > 0 {
		result = r.results[0] // whatever the call says: it may have been sent before the answer came
	}
	ctx, err = ContextWithTransaction(ctx, c.Transaction)
	if err != nil {
		return err
	}
	if err := c.action.Undo(ctx, tx, c.Operations[0], result); err != nil {
		return fmt.Errorf("undo: %w", err)
	}
	return p.stillInside(ctx, tx, c, stateRolledBack)
}

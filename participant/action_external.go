package participant

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
)

// ExternalAction is an action whose effect is outside the service's database, such as a payment. An Action is not
// safe for that: if its Do fails, its local transaction is rolled back, and it counts as never having run.
//
// The functions get no local transaction, and nothing is stored. The functions may be called several times, also
// concurrently, so the provider must apply each ExternalCall.Key once and send the same response to every duplicate.
//
// ctx carries the id of the transaction, and ends when the coordinator abandons the attempt.
type ExternalAction struct {
	// Do performs the action. The result, a JSON value or nil, is passed to the client and to Undo.
	//
	// Return an error created by No only if the provider has definitely declined. After any other error, Do is
	// retried even if the transaction has aborted, and is undone once it succeeds. A refusal that follows such an
	// error makes the transaction a hazard, because the earlier attempt may still take effect.
	Do func(ctx context.Context, call ExternalCall) (result json.RawMessage, err error)

	// Undo reverses a Do that has succeeded. It cannot refuse, and is retried without limit after an error. If
	// Undo is nil, the action runs after the commit.
	Undo func(ctx context.Context, call ExternalCall, result json.RawMessage) error

	// Validate, Params and Locks are as in an Action.
	Validate func(ctx context.Context, payload json.RawMessage) error
	Params   map[string]string
	Locks    []LockTemplate
}

// ExternalCall is a call of an ExternalAction.
type ExternalCall struct {
	Payload json.RawMessage
	Key     string // the idempotency key: the same for every attempt, but different for Do and Undo
	DoKey   string // the Key that Do gets
}

// mergeExternalActions adds the external actions to a copy of cfg.Actions.
func (cfg *Config) mergeExternalActions() error {
	all := make(map[string]Action)
	maps.Copy(all, cfg.Actions)
	for name, a := range cfg.ExternalActions { // in any order: one error is enough
		if _, taken := all[name]; taken {
			return fmt.Errorf("Config.ExternalActions: %s is also in Config.Actions", name)
		}
		if a.Do == nil {
			return fmt.Errorf("Config.ExternalActions: %s has no Do", name)
		}
		all[name] = Action{Validate: a.Validate, Params: a.Params, Locks: a.Locks, external: &a}
	}
	cfg.Actions = all
	return nil
}

// callExternal serves a do or an undo of an external action.
func (p *Participant) callExternal(ctx context.Context, c *Call) (json.RawMessage, error) {
	if err := p.checkIdentity(c); err != nil {
		return nil, err
	}
	ctx, err := ContextWithTransaction(ctx, c.Transaction)
	if err != nil {
		return nil, err
	}
	key := func(phase Phase) string { return fmt.Sprintf("%s/%d/%s", c.Transaction, c.Branch, phase) }
	call := ExternalCall{Payload: c.Operations[0], Key: key(c.Phase), DoKey: key(PhaseDo)}
	if c.Phase == PhaseUndo {
		return nil, c.action.external.Undo(ctx, call, orNull(c.result))
	}
	result, err := c.action.external.Do(ctx, call)
	if err == nil && !json.Valid(orNull(result)) {
		return nil, fmt.Errorf("the result of the action %s is not valid JSON", c.Action)
	}
	return result, err
}

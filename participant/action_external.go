package participant

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// ExternalAction is an action whose effect is outside the service's database, such as a payment. An Action is not
// safe for that: if its Do fails, its local transaction is rolled back, and it counts as never having run.
//
// The functions get no local transaction, and nothing is stored. The functions may be called several times, also
// concurrently, so the provider must apply each ExternalCall.Key once and send the same response to every duplicate.
//
// ctx carries the id of the transaction, and ends when the coordinator abandons the attempt. Prefer to set the
// functions with WithDo, WithUndo and WithValidate, which decode the payload, and never drop one of its fields.
type ExternalAction struct {
	// Do performs the action. The result, a JSON value or nil, is passed to the client and to Undo.
	//
	// Return an error created by Declined if the provider has stored a decline under the call's Key, and one created by No
	// if only this attempt has definitely had no effect. After any other error, Do is retried even if the transaction has
	// aborted, and is undone once it succeeds. A No that follows such an error makes the transaction a hazard, because the
	// earlier attempt may still take effect.
	Do func(ctx context.Context, call ExternalCall) (result json.RawMessage, err error)

	// Undo reverses a Do that has succeeded. It cannot refuse, and is retried without limit after an error. If
	// Undo is nil, the action runs after the commit.
	Undo func(ctx context.Context, call ExternalCall, result json.RawMessage) error

	// Validate, Params and Locks are as in an Action.
	Validate func(ctx context.Context, payload json.RawMessage) error
	Params   map[string]string
	Locks    []LockTemplate

	// Timeout is as in an Action. The default is 35s, or Limits.CallTimeout if that is set and is shorter.
	Timeout time.Duration

	types payloadTypes
}

const (
	// defaultExternalTimeout exceeds the 30s after which providers' libraries commonly give up.
	defaultExternalTimeout = 35 * time.Second
	// providerKeyLifetime is how long a provider is trusted to remember an idempotency key.
	providerKeyLifetime = time.Hour
)

// Declined is like NoWithCode, for a decline that the provider has stored under ExternalCall.Key and repeats to every
// duplicate, such as a card's. code may be empty. From the Do of an ExternalAction, it proves that no earlier attempt has
// taken effect, so the transaction ends even if the response to such an attempt was lost. Providers forget keys, so it
// counts as a plain refusal once the transaction is an hour old. It does so in any other function too.
func Declined(code, reason string) error {
	if code != "" {
		if err := refusal.CheckCode(code); err != nil {
			return fmt.Errorf("participant.Declined: %w", err)
		}
	}
	return &declinedError{refuse(reason, code, false)}
}

// declinedError is a refusal that the provider has stored.
type declinedError struct{ error }

func (e *declinedError) Unwrap() error { return e.error }

// isStoredDecline reports whether the provider would repeat the refusal err to every attempt of an external action's call.
func isStoredDecline(c *Call, err error) bool {
	_, declined := errors.AsType[*declinedError](err)
	return declined && c.Phase == PhaseDo && time.Since(protocol.TimeOf(c.Transaction)) < providerKeyLifetime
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
	timeout := defaultExternalTimeout
	if cfg.Limits.CallTimeout > 0 {
		timeout = min(timeout, cfg.Limits.CallTimeout)
	}
	for name, a := range cfg.ExternalActions { // in any order: one error is enough
		if _, taken := all[name]; taken {
			return fmt.Errorf("Config.ExternalActions: %s is also in Config.Actions", name)
		}
		if a.Do == nil {
			return fmt.Errorf("Config.ExternalActions: %s has no Do", name)
		}
		all[name] = Action{
			Validate: a.Validate, Params: a.Params, Locks: a.Locks, Timeout: cmp.Or(a.Timeout, timeout), types: a.types, external: &a,
		}
	}
	cfg.Actions = all
	return nil
}

// callExternal serves a do or an undo of an external action.
func (p *Participant) callExternal(ctx context.Context, c *Call) (json.RawMessage, error) {
	if err := p.checkIdentity(c); err != nil {
		return nil, err
	}
	if err := c.blocked(); err != nil {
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

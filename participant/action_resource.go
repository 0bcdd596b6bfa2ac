package participant

import (
	"context"
	"encoding/json"
	"errors"
	"time"
)

// ActionResource performs actions. A Resource that also implements it serves them next to its prepared
// branches; use ActionsOnly for one that has no prepared branches. A Participant needs neither, because
// it takes its actions from Config.Actions. Methods are called concurrently.
//
// In every call, c.Action names one of Actions and c.Operations[0] is the payload. Calls may be
// repeated, also concurrently, and may arrive out of order. Errors are interpreted as for a Resource.
type ActionResource interface {
	// Actions describes the actions by name. It is called for every request, and its result must not
	// change.
	Actions() map[string]ActionInfo
	// Do performs the action and returns its result, a JSON value or nil. An error created by No refuses it. If
	// ActionInfo.RefusalIsFinal is true for the call, a refusal promises that no other attempt of the call has taken
	// effect or ever will.
	Do(ctx context.Context, c *Call) (result json.RawMessage, err error)
	// Undo is the compensation for Do, and is called only if ActionInfo.Undo is set. If Do has not taken
	// effect, Undo must make every later attempt of it refuse.
	Undo(ctx context.Context, c *Call) error
	// Validate checks the payload before the transaction commits, and is called only if
	// ActionInfo.Validate is set. It must change nothing. An error created by No aborts the transaction,
	// and any other error lets it proceed.
	Validate(ctx context.Context, c *Call) error
}

// ActionInfo describes one action of an ActionResource.
type ActionInfo struct {
	Undo     bool // the action can be undone; otherwise it always runs after the commit
	Validate bool // the action's payload can be validated
	// Runs lets the coordinator send several messages with one order key at the same time. Do must then let a call with
	// Call.After take effect only after that message, and fail if that message has not arrived within a second.
	Runs bool

	check    bool // the action is the check for Mark, whose refusal is always stored
	external bool // the action stores nothing, so it has neither a tombstone nor a final refusal

	timeout time.Duration // of a do or an undo, or 0
}

// Supports reports whether the action accepts calls of the given phase.
func (a ActionInfo) Supports(phase Phase) bool {
	return phase == PhaseDo || phase == PhaseUndo && a.Undo || phase == PhaseValidate && a.Validate
}

// RefusalIsFinal reports whether a refusal of c promises that the action has not taken effect and never
// will. An action that runs after the commit is retried even if it refuses.
func (a ActionInfo) RefusalIsFinal(c *Call) bool {
	return c.Phase == PhaseDo && !a.external && (a.check || a.Undo && !c.AfterCommit)
}

// ActionsOf returns the actions that r serves, or nil if it has none.
func ActionsOf(r Resource) ActionResource {
	if actions, ok := r.(ActionResource); ok {
		return actions
	}
	if provider, ok := r.(interface{ actionResource() ActionResource }); ok {
		return provider.actionResource()
	}
	return nil
}

// ActionsOnly returns a Resource that serves the actions of a and votes no on every prepare. If a has
// the method Identity() string, RegistrationFor registers that identity.
func ActionsOnly(a ActionResource) Resource { return actionsOnly{a} }

type actionsOnly struct{ actions ActionResource }

func (r actionsOnly) actionResource() ActionResource { return r.actions }

func (r actionsOnly) Identity() string { return identityOf(r.actions) }

func (actionsOnly) Prepare(context.Context, *Call) (Vote, error) {
	return Vote{Vote: "no", Reason: "the service has only actions and does not support prepare"}, nil
}

func (actionsOnly) Finish(context.Context, *Call) (Outcome, error) { return OutcomeUnknown, nil }
func (actionsOnly) Status(context.Context, *Call) (Outcome, error) { return OutcomeUnknown, nil }

func (actionsOnly) InDoubt(context.Context, string, uint32, int) ([]InDoubt, error) { return nil, nil }

// identityOf returns the identity of a resource's data, or "" if it has none.
func identityOf(resource any) string {
	if data, ok := resource.(interface{ Identity() string }); ok {
		return data.Identity()
	}
	return ""
}

// sqlActions is the ActionResource for a Participant's Config.Actions.
type sqlActions struct {
	p     *Participant
	infos map[string]ActionInfo
}

func (p *Participant) actionResource() ActionResource {
	if p.decisions != nil {
		return localCheck{p}
	}
	if len(p.cfg.Actions) == 0 {
		return nil
	}
	infos := make(map[string]ActionInfo, len(p.cfg.Actions))
	for name, a := range p.cfg.Actions { // in any order: the result is a map
		infos[name] = ActionInfo{
			Undo: a.hasUndo(), Validate: a.Validate != nil, check: a.marked, external: a.external != nil, timeout: a.Timeout,
		}
	}
	return &sqlActions{p: p, infos: infos}
}

var errUnknownAction = errors.New("the service has no such action, or the action does not support this phase")

// resolve returns a copy of c that refers to its action's definition and has its judgment, and the context for its
// handler. It returns an error if the call is declined.
func (s *sqlActions) resolve(ctx context.Context, c *Call) (context.Context, *Call, error) {
	action, ok := s.p.cfg.Actions[c.Action]
	if !ok || !s.infos[c.Action].Supports(c.Phase) || len(c.Operations) != 1 {
		return ctx, nil, errUnknownAction
	}
	resolved := *c
	resolved.action = &action
	if action.external == nil { // it is recorded like a branch with one operation that commits in one phase
		resolved.OnePhase, resolved.Count, resolved.Digest = true, 1, Digest(c.Operations)
	}
	resolved.judgment = action.judge(c.Action, c.Phase, c.misfitPolicy, c.Operations[0])
	if c.fields != nil {
		*c.fields = fieldReport{checked: c.misfitPolicy.checksFields() && action.types.work.Inspectable(), dropped: resolved.judgment.dropped}
	}
	ctx, err := s.p.admitJudged(ctx, &resolved)
	return ctx, &resolved, err
}

func (s *sqlActions) Actions() map[string]ActionInfo { return s.infos }

func (s *sqlActions) Do(ctx context.Context, c *Call) (json.RawMessage, error) {
	ctx, c, err := s.resolve(ctx, c)
	if err != nil {
		return nil, err
	}
	if c.action.external != nil {
		return s.p.callExternal(ctx, c)
	}
	switch v, err := s.p.do(ctx, c); {
	case err != nil:
		return nil, notRefusal(err)
	case v.Vote == "no":
		return nil, refuse(v.Reason, v.Code, false)
	case len(v.Results) > 0:
		return v.Results[0], nil
	}
	return nil, nil
}

// notRefusal turns a refusal into an ordinary error with the same text. Only a refusal that has been stored may be
// reported as a refusal.
func notRefusal(err error) error {
	if no := (*refusalError)(nil); errors.As(err, &no) {
		return errors.New(err.Error())
	}
	return err
}

func (s *sqlActions) Undo(ctx context.Context, c *Call) error {
	ctx, c, err := s.resolve(ctx, c)
	if err != nil {
		return err
	}
	if c.action.external != nil {
		_, err := s.p.callExternal(ctx, c)
		return err
	}
	_, err = carryChecked(ctx, s.p, c, func(ctx context.Context) (any, error) { return nil, s.p.undo(ctx, c) })
	return err
}

func (s *sqlActions) Validate(ctx context.Context, c *Call) error {
	ctx, c, err := s.resolve(ctx, c)
	if err != nil {
		return err
	}
	if err := s.p.checkIdentity(c); err != nil {
		return err
	}
	if err := c.blocked(); err != nil {
		return err
	}
	if ctx, err = ContextWithTransaction(ctx, c.Transaction); err != nil {
		return err
	}
	return c.action.Validate(ctx, c.Operations[0])
}

package participant

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/participant/internal/registry"
)

// CheckPending returns one text for each prepared branch, unfinished undoable action or message of the service that cfg
// could not finish with all its fields. Run it in a deployment's pipeline, with the new version's configuration and a token
// with the role read-data. It uses only Service, Dialect, Operations, Actions and ExternalActions, opens no database, and
// registers nothing. If nodes is nil, they come from the environment.
//
// Do not run it at startup, where one bad message would prevent every restart. It cannot see work that begins later.
func CheckPending(ctx context.Context, nodes *discovery.Nodes, cfg Config) (problems []string, err error) {
	if cfg.Service == "" {
		return nil, errors.New("participant: Config.Service is empty")
	}
	if err := cfg.completeActions(); err != nil {
		return nil, fmt.Errorf("participant: %w", err)
	}
	if nodes == nil {
		if nodes, err = discovery.New(discovery.Config{Logger: cfg.Logger}); err != nil {
			return nil, fmt.Errorf("participant: %w", err)
		}
		defer nodes.Close()
	}
	reserves := len(cfg.Operations) > 0 && !cfg.Dialect.native // otherwise no payload is needed to finish a branch, or it is raw
	for pending, err := range registry.PendingWork(ctx, nodes, cfg.Service, reserves) {
		if err != nil {
			return nil, fmt.Errorf("check the pending work of %q: %w", cfg.Service, err)
		}
		var why string
		if pending.Action == "" {
			why = whyUnfinishable(cfg.Operations, pending.Payloads)
		} else {
			why = whyUnfit(cfg.Actions, pending)
		}
		if why != "" {
			problems = append(problems, pending.Branch+": "+why)
		}
	}
	return problems, nil
}

// whyUnfit returns why the actions could not finish pending work with all its fields, or "".
func whyUnfit(actions map[string]Action, pending registry.Pending) string {
	phase := PhaseUndo
	if pending.IsMessage {
		phase = PhaseDo
	}
	a, found := actions[pending.Action]
	if !found || phase == PhaseUndo && !a.hasUndo() {
		return fmt.Sprintf("this version lacks the %s of %s", phase, pending.Action)
	}
	if misfit := a.judge(pending.Action, phase, misfitPolicy{onMisfit: onMisfitRefuse}, pending.Payloads[0]).misfit; misfit != nil {
		return misfit.text
	}
	if phase == PhaseUndo && a.types.result != nil && pending.Result != nil {
		if _, misfit := decodeResult(a.types.result, "the undo of "+pending.Action, pending.Result); misfit != nil {
			return misfit.text
		}
	}
	return ""
}

// whyUnfinishable returns why the operations could not commit or roll back a branch with all its fields, or "".
func whyUnfinishable(operations map[string]Operation, payloads []json.RawMessage) string {
	for _, text := range payloads {
		name, op, problem := dispatcher{operations: operations}.lookUp(text)
		if problem != "" {
			return problem
		}
		if op.ReadOnly {
			continue
		}
		if unknown := op.types.work.Unknown(text); len(unknown) > 0 {
			return withUnknownFields(name, unknown).text
		}
		var j judgment
		if _, err := j.decode(op.types.commit, text); err != nil {
			return undecodable("the commit of "+name, err).text
		}
		if _, err := j.decode(op.types.rollback, text); err != nil {
			return undecodable("the rollback of "+name, err).text
		}
	}
	return ""
}

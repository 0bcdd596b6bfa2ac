package participant

import (
	"context"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/participant/internal/registry"
)

// CheckPending returns one text for each unfinished undoable action or message of the service that the actions in cfg
// could not take, or would take without a field. Run it in a deployment's pipeline, with the new version's configuration
// and a token with the role read-data. It uses only Service, Actions and ExternalActions, and registers nothing. If nodes
// is nil, they come from the environment.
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
	for pending, err := range registry.PendingActions(ctx, nodes, cfg.Service) {
		if err != nil {
			return nil, fmt.Errorf("check the pending work of %q: %w", cfg.Service, err)
		}
		if why := whyUnfit(cfg.Actions, pending); why != "" {
			problems = append(problems, pending.Branch+": "+why)
		}
	}
	return problems, nil
}

// whyUnfit returns why the actions could not finish pending work with all its fields, or "".
func whyUnfit(actions map[string]Action, pending registry.PendingAction) string {
	phase := PhaseUndo
	if pending.IsMessage {
		phase = PhaseDo
	}
	a, found := actions[pending.Action]
	if !found || phase == PhaseUndo && !a.hasUndo() {
		return fmt.Sprintf("this version lacks the %s of %s", phase, pending.Action)
	}
	if misfit := a.judge(pending.Action, phase, misfitPolicy{onMisfit: onMisfitRefuse}, pending.Payload).misfit; misfit != nil {
		return misfit.text
	}
	if phase == PhaseUndo && a.types.result != nil && pending.Result != nil {
		if _, misfit := decodeResult(a.types.result, "the undo of "+pending.Action, pending.Result); misfit != nil {
			return misfit.text
		}
	}
	return ""
}

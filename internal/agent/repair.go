package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/protocol/orphan"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

// Repair is Finish for a reservation whose stored statements fail. It returns one of the results of outcome.Repair.
func (a *Agent) Repair(ctx context.Context, b participant.InDoubt, request outcome.Repair) (string, error) {
	repairer, ok := a.db.(agentlink.Repairer[participant.Call])
	if !ok {
		return "", errors.New("only reservations in PostgreSQL, MySQL and MariaDB can be discarded")
	}
	call := &participant.Call{
		Phase: participant.PhaseStatus, Cluster: b.Cluster, Transaction: b.Transaction, Branch: b.Branch, Service: a.settings.Service,
	}
	result, err := repairer.Repair(ctx, call, request)
	if err != nil {
		return "", fmt.Errorf("%s of %s/%d: %w", request.Decision, b.Transaction, b.Branch, err)
	}
	return result, nil
}

// Describe returns the name and the stored arguments of each operation of a reservation, or nothing for another branch.
func (a *Agent) Describe(ctx context.Context, b participant.InDoubt) ([]string, error) {
	repairer, ok := a.db.(agentlink.Repairer[participant.Call])
	if !ok {
		return nil, nil
	}
	return repairer.Describe(ctx, &participant.Call{Transaction: b.Transaction, Branch: b.Branch})
}

// RecordRepair tells the coordinator that Repair is about to be called.
func (a *Agent) RecordRepair(ctx context.Context, b participant.InDoubt, request outcome.Repair, reason string) error {
	err := a.postToBranch(ctx, b, "repair", map[string]any{"audit_only": true, "discard": request.Discard, "reason": reason})
	if err != nil || !request.Discard {
		return err
	}
	return a.settleForDiscard(ctx, b, request, reason)
}

// settleForDiscard settles the branch at the coordinator, which keeps the transaction listed until an operator has
// corrected the data. It must run before the discard. After the discard, the coordinator's next retry would end the
// branch without a trace.
func (a *Agent) settleForDiscard(ctx context.Context, b participant.InDoubt, request outcome.Repair, reason string) error {
	request.DryRun = true
	if result, err := a.Repair(ctx, b, request); err != nil || result != outcome.Reserved {
		return err
	}
	state, err := a.coord.state(ctx, transaction{b.Cluster, b.Transaction}, b.Branch)
	if err != nil || state != orphan.Committing && state != orphan.Aborting && state != orphan.Restored { // no branch is left to settle
		return err
	}
	decided := outcome.Committed
	if request.Decision == outcome.Rollback {
		decided = outcome.RolledBack
	}
	err = a.postToBranch(ctx, b,
		"settle", map[string]any{"outcome": decided, "force": true, "reason": fmt.Sprintf("%s%.200s", outcome.DiscardPrefix, reason)})
	if rejection, ok := errors.AsType[*discovery.RefusedError](err); ok && slices.Contains(nothingToSettle, rejection.Reason) {
		return nil
	}
	return err
}

// nothingToSettle lists the reasons with which the coordinator declines to settle a branch that has ended, is already
// settled, or is missing from a restored transaction.
var nothingToSettle = []string{"BRANCH_ENDED", "ALREADY_SETTLED", discovery.ReasonNotFound, discovery.ReasonIDExpired}

func (a *Agent) postToBranch(ctx context.Context, b participant.InDoubt, verb string, fields map[string]any) error {
	body, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	path := fmt.Sprintf("/v1/transactions/%s/branches/%d:%s", b.Transaction, b.Branch, verb)
	return a.coord.send(ctx, transaction{b.Cluster, b.Transaction}, http.MethodPost, path, body, &struct{}{})
}

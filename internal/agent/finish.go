package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/agentlink"
	"github.com/assent-tx/assent/internal/outcome"
	"github.com/assent-tx/assent/participant"
)

// An operator finishes the orphans that no sweep may end. That goes through the database's Finish, as a coordinator's
// decision does, so that the branch leaves the same outcome row and a late prepare cannot run it again.

// ErrUnconfirmed means that the coordinator does not confirm the outcome that an operator has chosen.
var ErrUnconfirmed = errors.New("the coordinator does not confirm this outcome")

// Prepared lists the database's prepared branches. If id is not empty, it lists only those of that transaction.
func (a *Agent) Prepared(ctx context.Context, id string) ([]participant.InDoubt, error) {
	if a.db == nil {
		return nil, errNoBranches
	}
	list, err := a.db.InDoubt(ctx, id, 0, maxSweepBranches)
	for i, b := range list {
		if id != "" && b.Transaction != id {
			return list[:i], err
		}
	}
	return list, err
}

// Cluster returns the id of the cluster that the database is bound to, or "".
func (a *Agent) Cluster(ctx context.Context) (string, error) { return a.db.Cluster(ctx) }

// Confirm returns an error that wraps ErrUnconfirmed unless the coordinator agrees that b ends with phase, or leaves
// the decision to the operator. Before the rollback of an unknown transaction, it has the abort recorded.
func (a *Agent) Confirm(ctx context.Context, b participant.InDoubt, phase participant.Phase) error {
	t := transaction{b.Cluster, b.Transaction}
	var found struct {
		State    string
		Restored bool
	}
	err := a.coord.request(ctx, t, http.MethodGet, "/v1/transactions/"+t.id, &found)
	var rejected *discovery.RefusedError
	if errors.As(err, &rejected) {
		switch {
		case rejected.Reason == discovery.ReasonIDExpired:
			found.State, err = "expired", nil
		case rejected.Reason == discovery.ReasonNotFound && phase == participant.PhaseRollback:
			found.State, err = a.coord.abort(ctx, t)
		case rejected.Reason == discovery.ReasonNotFound:
			found.State, err = "unknown", nil
		}
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnconfirmed, err)
	}
	var agrees bool
	switch found.State {
	case "expired":
		if phase == participant.PhaseRollback && a.committedLocally(ctx, t) {
			return fmt.Errorf("%w: the transaction has decided_by, and its local transaction has committed, so use --commit", ErrUnconfirmed)
		}
		agrees = true
	case "committing", "committed":
		agrees = phase == participant.PhaseCommit
	case "aborting", "aborted": // the cluster that a restore has replaced may have committed it
		agrees = phase == participant.PhaseRollback || found.Restored
	}
	if !agrees {
		return fmt.Errorf("%w: the transaction is %s", ErrUnconfirmed, found.State)
	}
	return nil
}

// committedLocally reports whether a database is known to have the mark of an expired transaction. The coordinator looks
// for that when it is asked for the rollback, which changes nothing.
func (a *Agent) committedLocally(ctx context.Context, t transaction) bool {
	state, err := a.coord.abort(ctx, t)
	return err == nil && state == "committed"
}

// Finish ends a prepared branch with PhaseCommit or PhaseRollback. It can be retried after a failure.
func (a *Agent) Finish(ctx context.Context, b participant.InDoubt, phase participant.Phase) error {
	want := participant.OutcomeCommitted
	if phase == participant.PhaseRollback {
		want = participant.OutcomeRolledBack
	}
	got, err := a.db.Finish(ctx, &participant.Call{
		Phase: phase, Cluster: b.Cluster, Transaction: b.Transaction, Branch: b.Branch, Service: a.settings.Service,
	})
	if err == nil && got != want {
		err = fmt.Errorf("its outcome is %s", got)
	}
	if err != nil {
		return fmt.Errorf("%s of %s/%d: %w", phase, b.Transaction, b.Branch, err)
	}
	return nil
}

// Repair is Finish for a reservation whose stored statements fail. It returns one of the results of outcome.Repair.
func (a *Agent) Repair(ctx context.Context, b participant.InDoubt, phase participant.Phase, discard bool) (string, error) {
	repairer, ok := a.db.(agentlink.Repairer[participant.Call])
	if !ok {
		return "", errors.New("only reservations in PostgreSQL, MySQL and MariaDB can be discarded")
	}
	call := &participant.Call{
		Phase: participant.PhaseStatus, Cluster: b.Cluster, Transaction: b.Transaction, Branch: b.Branch, Service: a.settings.Service,
	}
	result, err := repairer.Repair(ctx, call, outcome.Repair{Decision: outcome.Kind(phase), Discard: discard})
	if err != nil {
		return "", fmt.Errorf("%s of %s/%d: %w", phase, b.Transaction, b.Branch, err)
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

// AuditRepair records in the coordinator's audit trail that Repair is about to be called.
func (a *Agent) AuditRepair(ctx context.Context, b participant.InDoubt, discard bool, reason string) error {
	body, err := json.Marshal(map[string]any{"audit_only": true, "discard": discard, "reason": reason})
	if err != nil {
		return err
	}
	path := fmt.Sprintf("/v1/transactions/%s/branches/%d:repair", b.Transaction, b.Branch)
	return a.coord.send(ctx, transaction{b.Cluster, b.Transaction}, http.MethodPost, path, body, &struct{}{})
}

package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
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
func (a *Agent) Confirm(ctx context.Context, b participant.InDoubt, phase participant.Phase) (warning string, err error) {
	t := transaction{b.Cluster, b.Transaction}
	var found struct {
		State    string
		Restored bool
	}
	err = a.coord.request(ctx, t, http.MethodGet, "/v1/transactions/"+t.id, &found)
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
		return "", fmt.Errorf("%w: %w", ErrUnconfirmed, err)
	}
	var agrees bool
	switch found.State {
	case "expired":
		if phase == participant.PhaseRollback {
			return a.checkUnmarked(ctx, t)
		}
		agrees = true
	case "committing", "committed":
		agrees = phase == participant.PhaseCommit
	case "aborting", "aborted": // the cluster that a restore has replaced may have committed it
		agrees = phase == participant.PhaseRollback || found.Restored
	}
	if !agrees {
		return "", fmt.Errorf("%w: the transaction is %s", ErrUnconfirmed, found.State)
	}
	return "", nil
}

// checkUnmarked fails if a database is known to have the mark of a transaction that the coordinator does not know. The
// coordinator looks for that when it is asked for the rollback, which changes nothing if the id has expired.
//
// A database that cannot be searched only causes a warning. Every SQL agent offers local commits, so an error would
// keep even those who never use them from ending an orphan while some agent is down.
func (a *Agent) checkUnmarked(ctx context.Context, t transaction) (warning string, err error) {
	failure := a.coord.request(ctx, t, http.MethodPost, "/v1/transactions/"+t.id+"/rollback", &struct{}{})
	rejection, rejected := errors.AsType[*discovery.RefusedError](failure)
	var unchecked string
	switch {
	case rejected && rejection.Reason == discovery.ReasonAlreadyCommitted:
		return "", fmt.Errorf("%w: the transaction has decided_by, and its local transaction has committed, so use --commit", ErrUnconfirmed)
	case rejected && rejection.Reason == discovery.ReasonIDExpired:
		unchecked = rejection.Details[localcommit.UncheckedDetail]
	case failure != nil:
		unchecked = failure.Error()
	}
	if unchecked != "" {
		warning = fmt.Sprintf("not every database was searched for a local commit of %s (%q). "+
			`If applications use decided_by, look it up there: see "After a restore" in docs/guides/local-commit.md`, t.id, unchecked)
	}
	return warning, nil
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

package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/orphan"
	"github.com/assent-tx/assent/participant"
)

// An operator ends the branches of joint commits that recovery leaves: those of another cluster, and those whose decider is
// lost. The check goes to the agent's own coordinator, whichever cluster a branch names. That coordinator responds only if
// its service has the name and the identity of the branch's decider.

// JointBranches lists the database's prepared branches of joint commits, of any cluster.
func (a *Agent) JointBranches(ctx context.Context) ([]joint.Branch, error) {
	db, has := a.backend.(JointDatabase)
	if !has {
		return nil, nil
	}
	return db.JointBranches(ctx)
}

// ErrNoRuling means that the check of a joint commit has said neither yes nor no.
var ErrNoRuling = errors.New("the check has no result")

// DecideJoint runs a branch's check, and returns the phase that ends the branch. chosen is the operator's choice, and may be
// empty. The error wraps ErrNoRuling, or is a *RulingError if the check contradicts the choice.
func (a *Agent) DecideJoint(ctx context.Context, name joint.Name, chosen participant.Phase) (participant.Phase, error) {
	check, err := a.coord.checkJoint(ctx, "", name)
	if err != nil {
		return chosen, fmt.Errorf("joint commit %s: %w: %w", name.ID, ErrNoRuling, err)
	}
	ending := orphan.Ruled(check.Ruling)
	switch phase := phaseOf(ending.Step); {
	case phase == "":
		return chosen, fmt.Errorf("joint commit %s: %w: %s", name.ID, ErrNoRuling, check.Explanation)
	case chosen != "" && chosen != phase:
		return chosen, &RulingError{name.ID, orphanCheck{check.Ruling, check.Explanation}, ending}
	default:
		return phase, nil
	}
}

// FinishJoint ends a branch from JointBranches with PhaseCommit or PhaseRollback. It can be retried after a failure.
func (a *Agent) FinishJoint(ctx context.Context, name joint.Name, phase participant.Phase) error {
	db, has := a.backend.(JointDatabase)
	if !has {
		return errNoBranches
	}
	if err := db.FinishJoint(ctx, name, phase == participant.PhaseCommit); err != nil {
		return fmt.Errorf("%s of joint commit %s: %w", phase, name.ID, err)
	}
	return nil
}

// jointBranchesOf lists the branches that name a cluster.
func (a *Agent) jointBranchesOf(ctx context.Context, cluster string) ([]joint.Branch, error) {
	branches, err := a.JointBranches(ctx)
	return slices.DeleteFunc(branches, func(b joint.Branch) bool { return b.Decider.Cluster != cluster }), err
}

// checkNoNewJointBranch fails if the old cluster's applications are still making joint commits, which they can do without it.
func (a *Agent) checkNoNewJointBranch(ctx context.Context, b *Binding) error {
	left, err := a.jointBranchesOf(ctx, b.Cluster)
	for _, branch := range left {
		if !slices.ContainsFunc(b.Joint, func(listed joint.Branch) bool { return listed.Name == branch.Name }) {
			return errors.New("a joint commit was prepared after the listing: stop the applications, and check again")
		}
	}
	return err
}

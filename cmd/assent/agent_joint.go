package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/participant"
)

// This file has what agent finish and agent rebind do with the prepared branches of joint commits.

// printJoint lists branches. outcomes is nil if the command ends none.
func printJoint(std *streams, branches []joint.Branch, outcomes map[joint.Name]participant.Phase) {
	if len(branches) == 0 {
		return
	}
	w := table(std.out, "JOINT COMMIT", "PREPARED FOR", "DECIDED BY", "CLUSTER", "TO DO")
	for _, b := range branches {
		row(w, b.ID, b.Age.Round(time.Second).String(), b.DecidedBy(), b.Decider.Cluster, string(outcomes[b.Name]))
	}
	_ = w.Flush() // a failure to print must not stop the command
}

// finishJoint ends the branches of a joint commit. found is false if the database has none.
func (c *agentFinishCmd) finishJoint(
	ctx context.Context, std *streams, a *agent.Agent, name branchName, phase participant.Phase,
) (found bool, err error) {
	branches, err := a.JointBranches(ctx)
	branches = slices.DeleteFunc(branches, func(b joint.Branch) bool { return b.ID != name.id })
	switch {
	case err != nil || len(branches) == 0:
		return false, err
	case name.number != 0 || c.repairs():
		return true, &exitError{exitUsage, fmt.Errorf(
			"%s is a joint commit: name it without a branch number, and omit --operations and --discard", name.id)}
	}
	for _, b := range branches {
		if !c.Force {
			if _, err := a.DecideJoint(ctx, b.Name, phase); err != nil {
				return true, overruledError(err)
			}
		}
		if err := a.FinishJoint(ctx, b.Name, phase); err != nil {
			return true, err
		}
	}
	fmt.Fprintf(std.out, "%s is %s\n", name.id, pastTense(phase))
	return true, nil
}

// decideJoint is like decide, for joint commits. With --force, a branch that has neither a ruling nor a choice stays prepared.
// Otherwise two databases that decide each other's branches could be rebound only by guessing.
func (c *agentRebindCmd) decideJoint(
	ctx context.Context, std *streams, a *agent.Agent, branches []joint.Branch,
) (outcomes map[joint.Name]participant.Phase, objections []error) {
	outcomes = map[joint.Name]participant.Phase{}
	for _, b := range branches {
		chosen := c.outcome(participant.InDoubt{Transaction: b.ID})
		if c.DryRun || c.Force && chosen != "" {
			outcomes[b.Name] = chosen
			continue
		}
		phase, err := a.DecideJoint(ctx, b.Name, chosen)
		outcomes[b.Name] = phase
		if c.Force && errors.Is(err, agent.ErrNoRuling) {
			fmt.Fprintf(std.err, "warning: %s stays prepared: end it with assent agent finish once the agent of %s runs\n", b.ID, b.DecidedBy())
		} else if err != nil {
			objections = append(objections, err)
		}
	}
	return outcomes, objections
}

func finishJointBranches(ctx context.Context, a *agent.Agent, outcomes map[joint.Name]participant.Phase) error {
	for name, phase := range outcomes {
		if phase == "" {
			continue
		}
		if err := a.FinishJoint(ctx, name, phase); err != nil {
			return err
		}
	}
	return nil
}

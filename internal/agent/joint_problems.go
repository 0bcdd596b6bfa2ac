package agent

import (
	"context"
	"maps"
	"time"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/problem"
)

const (
	// stuckIntervals is the age, in intervals of the recovery, at which a branch is reported. That is a minute.
	stuckIntervals = 12
	// maxReportedJoint keeps the listing within the size of a response.
	maxReportedJoint = 1000
)

// reportedJoint returns the branches of joint commits that need an operator, oldest first.
func (a *Agent) reportedJoint() (reported []joint.Stuck) {
	for _, b := range a.StuckJoint() {
		if b.Age >= stuckIntervals*a.settings.JointInterval && len(reported) < maxReportedJoint {
			reported = append(reported, b)
		}
	}
	return reported
}

// addJointProblems implements Environment.AddJointProblems.
func (a *Agent) addJointProblems(l *problem.Listed) {
	if failure := a.jointBranches.lastingFailure(); failure != "" {
		l.JointUnlisted = map[string]string{a.settings.Service: failure}
	}
	for _, b := range a.reportedJoint() {
		causes := &l.JointDeciderSilent
		switch b.Cause {
		case joint.Open:
			causes = &l.JointMarkOpen
		case joint.Unregistered, joint.Replaced:
			causes = &l.JointDeciderMissing
		case joint.OtherCluster:
			causes = &l.JointOtherCluster
		case joint.Unfinished:
			causes = &l.JointUnfinished
		default:
		}
		if *causes == nil {
			*causes = map[string]string{}
		}
		(*causes)[b.ID+" (decided by "+b.DecidedBy()+")"] = b.Detail
	}
}

// announceJointProblems has the coordinator read the listing whenever those problems change. Its own sweeps are minutes apart.
func (a *Agent) announceJointProblems(ctx context.Context) {
	var announced map[joint.Name]joint.Cause
	var announcedFailing bool
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(a.settings.JointInterval):
		}
		current := map[joint.Name]joint.Cause{}
		for _, b := range a.reportedJoint() {
			current[b.Name] = b.Cause
		}
		if failing := a.jointBranches.lastingFailure() != ""; failing != announcedFailing || !maps.Equal(current, announced) {
			announced, announcedFailing = current, failing
			a.requestSweep(ctx)
		}
	}
}

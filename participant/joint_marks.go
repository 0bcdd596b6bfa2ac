package participant

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/participant/internal/jointmarks"
)

// CleanJointMarks starts to delete the marks of joint commits. Call it at most once, after AllowLocalCommits and before any
// call is served. An interval of 0 selects the default.
func (a *agentSDK) CleanJointMarks(list joint.ListFunc, interval time.Duration) {
	a.p.jointMarks = jointmarks.Start(a.JointMarks(), list, interval, a.Log)
}

// addJointEvidence completes the report of an agent that takes part in joint commits.
func (p *Participant) addJointEvidence(ctx context.Context, r evidence.Request, report *evidence.Report) (err error) {
	if p.jointMarks == nil {
		return nil
	}
	report.UsesJointCommits = p.jointMarks.Used()
	if r.JointBranches {
		err = p.branches.ListJoint(ctx, report)
	}
	if err == nil && r.JointMarkBefore != "" {
		report.JointMark, err = p.branches.JointMarks().NewestBefore(ctx, r.JointMarkBefore)
	}
	return err
}

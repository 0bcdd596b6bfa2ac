package agent

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// JointDatabase is a backend in whose database applications can prepare the branches of joint commits.
type JointDatabase interface {
	Binder
	// JointBranches lists those branches, whatever their cluster or schema. It fails on a standby, and does not wait for one.
	JointBranches(ctx context.Context) ([]joint.Branch, error)
	// FinishJoint commits a branch, or rolls it back. It succeeds if the branch has ended already.
	FinishJoint(ctx context.Context, name joint.Name, commit bool) error
}

// jointCheck is the result of a joint commit's check.
type jointCheck struct {
	Ruling      localcommit.Ruling
	Cause       joint.Cause
	Explanation string
}

// checkJoint has a node of the name's cluster run the check of a branch.
func (c *coordinator) checkJoint(ctx context.Context, name joint.Name) (check jointCheck, err error) {
	body, err := json.Marshal(map[string]string{"decided_by": name.Decider.Service, "identity": name.Decider.Identity})
	if err != nil {
		return check, err
	}
	err = c.send(ctx, transaction{name.Decider.Cluster, name.ID}, http.MethodPost, "/v1/transactions/"+name.ID+"/check", body, &check)
	return check, err
}

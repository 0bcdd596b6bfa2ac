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

// checkJoint has a node of a cluster run the check of a branch. If cluster is empty, any node may respond.
func (c *coordinator) checkJoint(ctx context.Context, cluster string, name joint.Name) (check jointCheck, err error) {
	decider := map[string]string{"decided_by": name.Decider.Service, "identity": name.Decider.Identity}
	if name.DeciderDigest != "" {
		decider = map[string]string{"decider_digest": name.DeciderDigest, "decider_cluster": name.Decider.Cluster}
	}
	body, err := json.Marshal(decider)
	if err != nil {
		return check, err
	}
	err = c.send(ctx, transaction{cluster, name.ID}, http.MethodPost, "/v1/transactions/"+name.ID+"/check", body, &check)
	return check, err
}

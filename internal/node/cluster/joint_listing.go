package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// ListJointBranches lists a database's prepared branches of joint commits. That needs no state of a shard's leader, so the
// request is not forwarded.
func (c *Cluster) ListJointBranches(ctx context.Context, digest string) (wire.JointListing, error) {
	r := c.running.Load()
	if r == nil {
		return wire.JointListing{}, notStarted()
	}
	return r.driver.ListJointBranches(ctx, digest)
}

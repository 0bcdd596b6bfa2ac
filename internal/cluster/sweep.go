package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/driver"
	"github.com/assent-tx/assent/internal/wire"
)

// Nodes of earlier versions never get these calls: a service can register a listing only once every
// member knows log level 8.

func doEndOrphan(ctx context.Context, n *driver.Node, b wire.ListedBranch) (bool, error) {
	return n.EndOrphan(ctx, b)
}

func doSweep(_ context.Context, n *driver.Node, service string) (bool, error) {
	n.RequestSweep(service)
	return true, nil
}

// EndOrphan implements driver.Peers.
func (c *Cluster) EndOrphan(ctx context.Context, b wire.ListedBranch) (bool, error) {
	shard, err := c.home(b.Transaction)
	if err != nil {
		return false, err
	}
	return at(ctx, c, shard, "end-orphan", b, doEndOrphan)
}

// RequestSweep implements driver.Peers.
func (c *Cluster) RequestSweep(ctx context.Context, service string) {
	_, _ = at(ctx, c, 0, "sweep", service, doSweep) // if shard 0 has no leader, the next one sweeps every service
}

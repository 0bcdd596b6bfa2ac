package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// These checks run before a node opens its log. They catch two mistakes with volumes: a clone that runs beside its
// original, and a volume that is not mounted. Both checks miss the mistake while the other nodes are down or unreachable.

// ErrTwin means that another process runs with a copy of this node's data directory, or with its original.
var ErrTwin = errors.New("this node already runs")

// RejectTwin fails if this node still runs at the address that its directory has saved. The other nodes would take the
// start of a copy as proof that the original's directory is outdated, and the original would exit. The port must be serving.
func (c *Cluster) RejectTwin(ctx context.Context, cluster string) error {
	saved := c.addresses.get(c.self.Member)
	if saved == nil || saved.Peer == "" {
		return nil
	}
	probing, cancel := context.WithTimeout(ctx, c.cfg.DownAfter)
	defer cancel()
	if c.cfg.Port.HasTwinAt(probing, saved.Peer, cluster) {
		return fmt.Errorf("%w at %s, so this directory is a copy: to move the node, stop it there and copy its directory again; "+
			"run a copy for tests only in a network that reaches neither the original nodes nor their services", ErrTwin, saved.Peer)
	}
	return nil
}

// RejectFormerCluster fails if a member of an existing cluster looks for this node within Config.FormerPeersWait. A sole
// founder calls it before it creates a cluster, because it has no other founder to ask. The port must be serving.
func (c *Cluster) RejectFormerCluster(ctx context.Context) error {
	timer := time.NewTimer(c.cfg.FormerPeersWait)
	defer timer.Stop()
	select {
	case seeker := <-c.cfg.Port.Seekers():
		return fmt.Errorf("%w: the directory is new, but node %q is looking for %[3]s; mount the volume that has its data; "+
			"if that is lost, replace --cluster with --join and a running node's peer address, run 'assent cluster remove %[3]s', "+
			"and then start this node; if the others have no quorum, restore a backup instead; "+
			"to start over with an empty cluster, stop the old nodes", ErrNotAMember, nameOf(seeker), c.self.Name)
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

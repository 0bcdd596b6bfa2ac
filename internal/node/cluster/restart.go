package cluster

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// When a cluster grows, each node restarts with the new number of shards as soon as it has applied GROW.

// checkRestart returns the reason why this node could not start again from its files, or nil.
func (c *Cluster) checkRestart(ctx context.Context) error {
	if c.cfg.CheckRestart == nil {
		return errors.New("it is embedded in another program, and only 'assent serve' can restart itself")
	}
	if err := c.running.Load().log.CheckIdentity(c.cfg.Dir); err != nil {
		return err
	}
	return c.cfg.CheckRestart(ctx)
}

// prepareRestart does the work that would otherwise prolong this node's restart.
func (c *Cluster) prepareRestart(ctx context.Context) error {
	r := c.running.Load()
	if err := r.driver.SyncHistory(ctx); err != nil {
		return err
	}
	return r.log.PrepareRestart()
}

// LedElsewhere implements driver.Config.LedElsewhere.
func (c *Cluster) LedElsewhere(shard uint32) bool { return c.reportedLeader(shard) != "" }

// otherShardCount rejects a call between a node that has restarted and one that has not. The caller would take a part
// of the cluster for the whole, or look for a transaction in the wrong shard.
func otherShardCount(caller, own uint32) *reason.Error {
	err := reason.New(reason.NotReady, "retry: the nodes are restarting", "the cluster is growing to %d shards", max(caller, own))
	err.RetryAfterMs = 500
	return err
}

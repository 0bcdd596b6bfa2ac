package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/fault/failpoint"
	"github.com/assent-tx/assent/internal/node/replog"
)

// A cluster of one shard grows in these steps. A crash is safe at each:
//
//  1. The leader runs the checks (cluster/grow.go). Every node syncs its history and takes a snapshot. After a crash,
//     nothing has changed.
//  2. The leader logs GROW, which names the new shards' first voters. GROW has no effect if the members have changed, or
//     if the copies of the locks would exceed its size bound. After a crash, the record either commits or is lost.
//  3. Each replica splits its state into seeds (txn/grow.go), and the leader steps down. After a crash, the replay of the
//     log repeats the split.
//  4. Each first voter stores the new shards' terms and seeds (replog/grow.go), and each node syncs its history. After a
//     crash, they are written again.
//  5. Each node writes the new count to identity.json. That write is atomic.
//  6. Each node restarts, and abandons any agent that has not stopped, as a crash would. The shards elect leaders, and the
//     balancer spreads the leaders over the nodes.
//
// A node that was down replays GROW later. If a snapshot skips GROW, or the node has diverged, its new replicas start empty,
// and their leaders fill them. docs/internals/protocol.md#growth has the invariants.

// StoreGrowth converts the data directory to the cluster's new number of shards, and stops the log and the API. It
// waits for no participant. Call it when Driver.Outgrown is closed. Then close the node or end its process, and start a new
// node on the directory. After an error or a crash, that node is outgrown again.
func (m *Node) StoreGrowth(ctx context.Context) error {
	failpoint.Here("grow:applied")
	shards, seeds := m.Driver.LoggedShards(), logSeeds(m.Driver.Seeds())
	m.cfg.Logger.Info("the cluster is growing", "shards", shards, "seeded", seeds != nil)
	if m.API != nil {
		m.API.Drain()
	}
	err := m.growLog(ctx, shards, seeds)
	// The API stops last, so that clients get responses for as long as possible.
	if m.API != nil {
		expired, cancel := context.WithCancel(ctx)
		cancel()                    // no request can make progress, so each responds at once
		_ = m.API.Shutdown(expired) // an interrupted client retries
	}
	if err != nil {
		return fmt.Errorf("grow to %d shards: %w", shards, err)
	}
	return nil
}

func (m *Node) growLog(ctx context.Context, shards uint32, seeds *replog.Seeds) error {
	if err := m.Log.BeginGrowth(shards, seeds); err != nil {
		return err
	}
	// Shard 0's seed replaces the entries from which the archive could be rebuilt. All nodes get here together, so all could
	// lose the same idempotency keys. Without that seed, the next start archives the records again.
	err := m.Driver.SyncHistory(ctx)
	if err == nil && m.history != nil && m.history.Counts().Dropped > 0 {
		err = errors.New("the history has dropped records")
	}
	if err != nil {
		m.cfg.Logger.Warn("the restart will take longer, because it replays the log into the history", "error", err)
		seeds = nil
	}
	failpoint.Here("grow:history-synced")
	m.coordinator.Close()
	if err := m.Log.FinishGrowth(shards, seeds); err != nil {
		return err
	}
	failpoint.Here("grow:after-identity")
	return nil
}

func logSeeds(from *txn.Seeds) *replog.Seeds {
	if from == nil {
		return nil
	}
	seeds := &replog.Seeds{Index: from.Index, Term: from.Term, Voters: from.Voters}
	for _, state := range from.States {
		seeds.States = append(seeds.States, state.Write)
	}
	return seeds
}

// acceptsShards reports whether --shards fits a directory or cluster with the given count. grownTo is 0 unless the cluster
// has grown. The counts from before and after a growth both fit, because nodes restart with their old flags.
func (c *Config) acceptsShards(shards, grownTo uint32) bool {
	return c.Shards == 0 || c.Shards == shards || grownTo > 0 && (c.Shards == 1 || c.Shards == grownTo)
}

package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// ReleaseCluster ends the pause of a restored cluster. Each shard records its own release, so a
// failure can leave some of them paused; repeating the request releases the rest.
func (c *Cluster) ReleaseCluster(ctx context.Context) (wire.Cluster, error) {
	r := c.running.Load()
	if r == nil {
		return wire.Cluster{}, notStarted()
	}
	errs := make([]error, r.driver.Shards())
	var all sync.WaitGroup
	for shard := range r.driver.Shards() {
		all.Go(func() { _, errs[shard] = releaseCall.at(ctx, c, shard, shard) })
	}
	all.Wait()
	if failed := slices.IndexFunc(errs, func(err error) bool { return err != nil }); failed >= 0 {
		if !slices.Contains(errs, nil) {
			return wire.Cluster{}, errs[failed]
		}
		// Some shards were released. Any error code other than OutcomeUnknown would tell the client that nothing has
		// changed.
		err := reason.New(reason.OutcomeUnknown, "retry the same request",
			"some shards are released, but shard %d may still be paused: %v", failed, errs[failed])
		err.RetryAfterMs = 1000
		return wire.Cluster{}, err
	}
	v, err := c.Cluster(ctx)
	v.Held = false // all shards are released, even if their leaders' statuses do not show that yet
	return v, err
}

package fence

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// ClusterBinding binds data to the first cluster that calls, because only that cluster can decide the
// branches that it prepared. It caches the stored binding.
type ClusterBinding struct{ cluster atomic.Pointer[string] }

// Known reports, without querying the store, whether the call comes from the bound cluster.
func (b *ClusterBinding) Known(cluster string) bool {
	bound := b.cluster.Load()
	return bound != nil && cluster == *bound
}

// Check rejects a call from another cluster. bind stores a cluster unless one is stored already, and
// returns the stored one.
func (b *ClusterBinding) Check(ctx context.Context, cluster string, bind func(ctx context.Context, cluster string) (string, error)) error {
	switch {
	case !protocol.ValidCluster(cluster):
		return fmt.Errorf("%w: the call does not specify a cluster", protocol.ErrCluster)
	case b.Known(cluster):
		return nil
	}
	// Query the store even if a binding is cached, because the data may have been rebound.
	bound, err := bind(ctx, cluster)
	if err != nil {
		return fmt.Errorf("bind the database to its cluster: %w", err)
	}
	b.cluster.Store(&bound)
	if cluster != bound {
		return fmt.Errorf("%w: this database serves %s, but the call is from %s; if the former is permanently gone, see assent agent rebind",
			protocol.ErrCluster, bound, cluster)
	}
	return nil
}

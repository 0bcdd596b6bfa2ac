package participant

import (
	"context"
	"fmt"
	"strings"
	"sync"
)

// A cluster restored from a backup keeps its id and gets a higher incarnation, which is the prefix of
// its fencing tokens. The previous incarnation may still be running, on a node that was thought lost or
// from a copy of its disk. Once the restored cluster has called, the old one's calls must not change
// anything, because the restored cluster does not know their transactions.

// incarnations caches the highest incarnation of each cluster, which is also stored with the data.
type incarnations struct {
	mu   sync.RWMutex
	seen map[string]string // by cluster
}

const incarnationDigits = 8

// incarnation returns the prefix of the call's fencing token, or "" if the token has another format.
func (c *Call) incarnation() string {
	digits, _, ok := strings.Cut(c.Token, "-")
	if !ok || len(digits) != incarnationDigits {
		return ""
	}
	for _, d := range []byte(digits) {
		if (d < '0' || d > '9') && (d < 'a' || d > 'f') {
			return ""
		}
	}
	return digits
}

// maxClusters bounds the cache. The store remembers all clusters.
const maxClusters = 64

// check rejects a call from a replaced incarnation. This process learns of a new incarnation from its
// calls, and reads what other processes have stored when a cluster first calls it. raise is
// FenceStore.RaiseIncarnation.
func (in *incarnations) check(ctx context.Context, c *Call, raise func(ctx context.Context, cluster, incarnation string) (string, error)) error {
	own := c.incarnation()
	if own == "" || !validCluster(c.Cluster) {
		return nil
	}
	highest := in.highest(c.Cluster)
	if own > highest { // or nothing is known yet
		var err error
		if highest, err = raise(ctx, c.Cluster, own); err != nil {
			return fmt.Errorf("record the coordinator's incarnation: %w", err)
		}
		in.remember(c.Cluster, highest) // only once it is durable
	}
	if own < highest {
		return fmt.Errorf("%w: incarnation %s of the coordinator, but %s was seen: it was restored from a backup, and the previous incarnation must no longer run", ErrStale, own, highest)
	}
	return nil
}

// known reports, without querying the store, whether the call comes from the highest incarnation that
// this process has seen.
func (in *incarnations) known(c *Call) bool {
	own := c.incarnation()
	return own == "" || own == in.highest(c.Cluster)
}

func (in *incarnations) highest(cluster string) string {
	in.mu.RLock()
	defer in.mu.RUnlock()
	return in.seen[cluster]
}

func (in *incarnations) remember(cluster, incarnation string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.seen == nil || len(in.seen) >= maxClusters {
		in.seen = map[string]string{}
	}
	in.seen[cluster] = max(in.seen[cluster], incarnation)
}

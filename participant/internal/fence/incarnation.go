package fence

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// A cluster restored from a backup keeps its id and gets a higher incarnation, which is the prefix of
// its fencing tokens. The previous incarnation may still be running, on a node that was thought lost or
// from a copy of its disk. Once the restored cluster has called, the old one's calls must not change
// anything, because the restored cluster does not know their transactions.

// Incarnations caches the highest incarnation of each cluster, which is also stored with the data.
type Incarnations struct {
	mu   sync.RWMutex
	seen map[string]string // by cluster
}

const incarnationDigits = 8

// incarnationOf returns the prefix of a fencing token, or "" if the token has another format.
func incarnationOf(token string) string {
	digits, _, ok := strings.Cut(token, "-")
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

// Check rejects a call from a replaced incarnation. This process learns of a new incarnation from that incarnation's
// calls. On a cluster's first call, Check also reads the incarnation that other processes have stored. raise is
// participant.FenceStore.RaiseIncarnation.
func (in *Incarnations) Check(
	ctx context.Context, cluster, token string, raise func(ctx context.Context, cluster, incarnation string) (string, error),
) error {
	own := incarnationOf(token)
	if own == "" || !protocol.ValidCluster(cluster) {
		return nil
	}
	highest := in.highest(cluster)
	if own > highest { // also true if no incarnation is known yet
		var err error
		if highest, err = raise(ctx, cluster, own); err != nil {
			return fmt.Errorf("record the coordinator's incarnation: %w", err)
		}
		in.remember(cluster, highest) // only once it is durable
	}
	if own < highest {
		return fmt.Errorf("%w: incarnation %s of the coordinator, but %s was seen: "+
			"it was restored from a backup, and the previous incarnation must no longer run", protocol.ErrStale, own, highest)
	}
	return nil
}

// Known reports, without querying the store, whether the call comes from the highest incarnation that
// this process has seen.
func (in *Incarnations) Known(cluster, token string) bool {
	own := incarnationOf(token)
	return own == "" || own == in.highest(cluster)
}

func (in *Incarnations) highest(cluster string) string {
	in.mu.RLock()
	defer in.mu.RUnlock()
	return in.seen[cluster]
}

func (in *Incarnations) remember(cluster, incarnation string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.seen == nil || len(in.seen) >= maxClusters {
		in.seen = map[string]string{}
	}
	in.seen[cluster] = max(in.seen[cluster], incarnation)
}

package participant

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"sync"
)

// A cluster restored from a backup keeps its id and gets a higher incarnation, which is the prefix of
// its fencing tokens. The previous incarnation may still be running, on a node that was thought lost or
// from a copy of its disk. Once the restored cluster has called, the old one's calls must not change
// anything, because the restored cluster does not know their transactions.

// incarnations caches the highest incarnation of each cluster, which is also stored in the database.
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

// incarnationKey returns the key of the assent_watermark row that stores a cluster's incarnation.
// It cannot collide with a real shard.
func incarnationKey(cluster string) (shards, shard int64) {
	n, _ := strconv.ParseInt(cluster[:min(len(cluster), 12)], 16, 64) // the caller has validated cluster
	return -2, n
}

// checkIncarnation rejects calls that are intended for other data or come from a replaced incarnation. This
// process learns of a new incarnation from its calls. It reads what other processes have stored in the
// database when a cluster first calls it.
func (p *Participant) checkIncarnation(ctx context.Context, c *Call) error {
	if err := p.checkIdentity(c); err != nil {
		return err
	}
	own := c.incarnation()
	if own == "" || !validCluster(c.Cluster) {
		return nil
	}
	p.incarnations.mu.RLock()
	seen := p.incarnations.seen[c.Cluster]
	p.incarnations.mu.RUnlock()
	if own > seen { // or nothing is known yet
		var err error
		if seen, err = p.raiseIncarnation(ctx, c.Cluster, own); err != nil {
			return err
		}
	}
	if own < seen {
		return fmt.Errorf("%w: incarnation %s of the coordinator, but %s was seen: it was restored from a backup, and the previous incarnation must no longer run", ErrStale, own, seen)
	}
	return nil
}

// knownCurrent reports, without querying the database, whether the call is intended for this data and
// comes from the highest incarnation that this process has seen.
func (p *Participant) knownCurrent(c *Call) bool {
	if p.checkIdentity(c) != nil {
		return false
	}
	own := c.incarnation()
	if own == "" {
		return true
	}
	p.incarnations.mu.RLock()
	defer p.incarnations.mu.RUnlock()
	return own == p.incarnations.seen[c.Cluster]
}

// raiseIncarnation makes an incarnation durable before caching it, and returns the highest one.
func (p *Participant) raiseIncarnation(ctx context.Context, cluster, own string) (highest string, err error) {
	shards, shard := incarnationKey(cluster)
	err = p.transact(ctx, p.bookkeeping, func(tx *sql.Tx) (bool, error) {
		if _, err := tx.ExecContext(ctx, p.queries.insertForgotten, shards, shard, own); err != nil {
			return false, err
		}
		var stored sql.NullString
		if err := tx.QueryRowContext(ctx, p.queries.readForgotten, shards, shard, shard).Scan(&stored); err != nil {
			return false, err
		}
		if highest = stored.String; highest >= own {
			return true, nil
		}
		highest = own
		_, err := tx.ExecContext(ctx, p.queries.raiseForgotten, own, shards, shard, own)
		return true, err
	})
	if err != nil {
		return "", fmt.Errorf("record the coordinator's incarnation: %w", err)
	}
	p.incarnations.mu.Lock()
	defer p.incarnations.mu.Unlock()
	if p.incarnations.seen == nil || len(p.incarnations.seen) >= maxClusters {
		p.incarnations.seen = map[string]string{}
	}
	if p.incarnations.seen[cluster] < highest {
		p.incarnations.seen[cluster] = highest
	}
	return highest, nil
}

// maxClusters bounds the in-memory cache. The database remembers all clusters.
const maxClusters = 64

package cluster

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// lookUpDerivedKey responds to a submission with a derived key, which precedes every submission with an Idempotency-Key
// header. Such a key is nearly always free, so the shard's leader is asked only if this node cannot tell.
func (c *Cluster) lookUpDerivedKey(ctx context.Context, r *running, s wire.Submission) (wire.Transaction, error) {
	shard, err := c.home(s.ID)
	if err != nil {
		return wire.Transaction{}, err
	}
	_, ruledOut := r.withoutDerivedKeys.Load(shard)
	if ruledOut || c.follows(shard) && r.driver.DerivedKeyIsFree(ctx, &s) {
		return wire.Transaction{}, driver.DerivedKeyUnused()
	}
	t, err := submitCall.atHome(ctx, c, s.ID, s)
	if driver.RulesOutDerivedKeys(err) {
		r.withoutDerivedKeys.Store(shard, true)
	}
	return t, err
}

// follows reports whether another node leads a shard, and counts this node among the replicas. The remains of a replica
// that has moved away do not count, because they no longer learn for how long keys must be kept.
func (c *Cluster) follows(shard uint32) bool {
	return slices.ContainsFunc(c.reportedMembers(shard), func(m replog.Replica) bool { return m.Member == c.self.Member })
}

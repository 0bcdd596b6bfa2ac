package cluster

import (
	"slices"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/cluster/placement"
)

// HasItsVotes reports whether this node votes in every shard that the placement gives it, and the other voters know
// that. Until then, a shard may lose its quorum with the next node that stops.
func (c *Cluster) HasItsVotes() bool {
	r := c.running.Load()
	if r == nil || c.cfg.Port == nil {
		return r != nil
	}
	v, behind, complete := c.view(r)
	if !complete {
		return false
	}
	if r.driver.Level() < txn.LevelZones { // the balancer may be of a version that ignores zones
		for i := range v.Members {
			m := &v.Members[i]
			m.Zone, m.FormerZone, m.Preferred = "", "", false
		}
	}
	return !slices.ContainsFunc(placement.ShardsFor(v, c.self.Member), func(s placement.Shard) bool {
		return !slices.Contains(s.Voters, c.self.Member) || behind[s.ID+1]
	})
}

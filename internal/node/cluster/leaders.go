package cluster

import "time"

// knownLeader caches the result of scanLeaderLocked, because every message to a shard without a local replica needs the
// shard's leader. The cache is exact. Only three events can change the result: a full status arrives, a peer that was down
// returns, or the reporter goes down. recordStatusLocked clears the cache for the first two, and a lookup checks the third.
type knownLeader struct {
	leader   string
	term     uint64
	reporter *peerState // nil if no live peer reports a leader
}

// reportedLeader returns the member that reports leading a shard in the highest term. The report may have arrived
// directly or through a third node.
func (c *Cluster) reportedLeader(shard uint32) string {
	leader, _ := c.reportedLeaderAndTerm(shard)
	return leader
}

// reportedLeaderAndTerm is like reportedLeader, but also returns the term.
func (c *Cluster) reportedLeaderAndTerm(shard uint32) (leader string, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	known, ok := c.knownLeaders[shard]
	if !ok || known.reporter != nil && time.Since(known.reporter.at) >= c.cfg.DownAfter {
		known = c.scanLeaderLocked(shard)
		c.knownLeaders[shard] = known
	}
	return known.leader, known.term
}

// scanLeaderLocked searches the statuses of all live peers for a shard's leader.
func (c *Cluster) scanLeaderLocked(shard uint32) (best knownLeader) {
	for member, h := range c.peers { // order does not matter: a term has one leader
		if time.Since(h.at) >= c.cfg.DownAfter {
			continue
		}
		for i := range h.status.Shards {
			if s := &h.status.Shards[i]; s.Shard == shard && s.Leading && s.Term > best.term {
				best = knownLeader{member, s.Term, h}
			}
		}
		for _, l := range h.status.Leaders {
			if l.Shard == shard && l.Term > best.term && l.Leader != c.self.Member {
				best = knownLeader{l.Leader, l.Term, h}
			}
		}
	}
	return best
}

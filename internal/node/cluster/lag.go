package cluster

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A voter that is up but far behind reduces a shard's redundancy without any visible failure: if another voter fails,
// commits wait until the lagging voter has caught up. Every node finds lagging voters from the statuses that it
// receives anyway, so the detection works with members of any version.
//
// Lag is measured in time: how long ago the leader applied the first entry that the voter lacks. A count of entries
// would mislead. The count would be large on a busy shard that is healthy, and small on a quiet shard whose voter is
// stuck.

// lagResolution limits how often the leader's applied index is sampled. Samples are at least max(Config.LagAfter,
// current lag) / lagResolution apart.
const lagResolution = 16

// voterPosition is how far a voter and its leader have applied a shard's log.
type voterPosition struct {
	member                 string
	up                     bool
	applied, leaderApplied uint64 // the voter's applied index, and the leader's applied index
}

// leaderProgress is one sample of the leader's applied index, with the time of the sample.
type leaderProgress struct {
	applied uint64
	at      time.Time
}

// voterLag tracks how far one voter of one shard is behind the leader.
type voterLag struct {
	lacks     []leaderProgress // samples of the leader's applied index that the voter has not reached yet, oldest first
	overSince time.Time        // when the lag was first seen beyond the limit; zero while the lag is within the limit
}

// observe records the voter's position, and returns the voter's lag if the lag should be reported. Otherwise it returns
// 0. A lag is reported once it has stayed at or above limit for a further limit/2. That wait gives a node that returns
// from an outage the time to catch up.
func (v *voterLag) observe(now time.Time, p voterPosition, limit time.Duration) time.Duration {
	v.lacks = slices.DeleteFunc(v.lacks, func(l leaderProgress) bool { return l.applied <= p.applied })
	if len(v.lacks) == 0 {
		v.overSince = time.Time{}
		if p.leaderApplied > p.applied {
			v.lacks = append(v.lacks, leaderProgress{p.leaderApplied, now})
		}
		return 0
	}
	lag := now.Sub(v.lacks[0].at)
	if last := v.lacks[len(v.lacks)-1]; p.leaderApplied > last.applied && now.Sub(last.at) >= max(lag, limit)/lagResolution {
		v.lacks = append(v.lacks, leaderProgress{p.leaderApplied, now})
	}
	switch {
	case !p.up: // the voter's position is out of date, and reporting the voter as down is more useful
	case lag < limit:
		v.overSince = time.Time{}
	case v.overSince.IsZero():
		v.overSince = now
	case now.Sub(v.overSince) >= limit/2:
		return lag
	}
	return 0
}

// shardLag tracks the lag of each voter of one shard.
type shardLag struct {
	voters  map[string]*voterLag
	lagging []wire.LaggingVoter // readers keep this slice, so replace it instead of modifying it
}

// observe records the positions of all voters. positions is empty while the shard has no leader.
func (s *shardLag) observe(now time.Time, positions []voterPosition, limit time.Duration) {
	s.lagging = nil
	if len(positions) == 0 {
		return
	}
	voters := make(map[string]*voterLag, len(positions))
	for _, p := range positions {
		v := cmp.Or(s.voters[p.member], &voterLag{})
		voters[p.member] = v
		if lag := v.observe(now, p, limit); lag > 0 {
			s.lagging = append(s.lagging, wire.LaggingVoter{Member: p.member, Entries: max(p.leaderApplied, p.applied) - p.applied, Lag: lag})
		}
	}
	s.voters = voters
}

// lags holds what this node knows about the voters' lag.
type lags struct {
	mu     sync.Mutex
	shards []shardLag // empty before the first observation
}

// of returns the voters that lag in a shard.
func (l *lags) of(shard uint32) []wire.LaggingVoter {
	l.mu.Lock()
	defer l.mu.Unlock()
	if int(shard) >= len(l.shards) {
		return nil
	}
	return l.shards[shard].lagging
}

// watchLag updates the voters' lags from the latest statuses of all members. own is this node's status.
func (c *Cluster) watchLag(r *running, own *status) {
	type replica struct {
		member string
		shard  uint32
	}
	applied, up := map[replica]uint64{}, map[string]bool{}
	leaders := map[uint32]*shardStatus{}
	for _, member := range c.allMembers(r) {
		s, isUp := c.statusOf(member)
		if member == c.self.Member {
			s, isUp = *own, true
		}
		up[member] = isUp
		for i := range s.Shards {
			o := &s.Shards[i]
			applied[replica{member, o.Shard}] = o.Applied
			if other := leaders[o.Shard]; isUp && o.Leading && (other == nil || o.Term > other.Term) {
				leaders[o.Shard] = o
			}
		}
	}
	c.lags.mu.Lock()
	defer c.lags.mu.Unlock()
	if c.lags.shards == nil {
		c.lags.shards = make([]shardLag, r.driver.Shards())
	}
	now := time.Now()
	for shard := range r.driver.Shards() {
		var positions []voterPosition
		if leader := leaders[shard]; leader != nil {
			for _, m := range leader.Members {
				if m.Voter {
					positions = append(positions, voterPosition{m.Member, up[m.Member], applied[replica{m.Member, shard}], leader.Applied})
				}
			}
		}
		c.lags.shards[shard].observe(now, positions, c.cfg.LagAfter)
	}
}

// VoterLags maps each node's name to the node's longest lag among the shards in which it votes. The value is 0 for a
// node that does not lag.
func (c *Cluster) VoterLags() map[string]time.Duration {
	r := c.running.Load()
	if r == nil {
		return nil
	}
	longest := map[string]time.Duration{}
	for _, member := range c.allMembers(r) {
		longest[nameOf(member)] = 0
	}
	for shard := range r.driver.Shards() {
		for _, v := range c.lags.of(shard) {
			longest[nameOf(v.Member)] = max(longest[nameOf(v.Member)], v.Lag)
		}
	}
	return longest
}

package shard

// NewLeader reports that another shard has a new leader. It is only a hint: what it triggers would otherwise
// happen after ResendUs.
type NewLeader struct{ Shard uint32 }

func (*NewLeader) event() {}

// newLeader repeats the messages to a shard that may have been lost with its previous leader.
func (s *Shard) newLeader(shard uint32) {
	if !s.leading || s.st.Paused() || shard >= s.cfg.Shards || shard == s.cfg.Shard {
		return
	}
	l := &s.foreign.links[shard]
	l.sinceUs = 0
	l.unreachable = false
	l.backlog = nil
	s.refillBacklog(shard)
	// The new leader repeats its lock requests itself, but this node may have sent its responses before it knew the new leader.
	reported := 0
	for _, id := range s.st.ForeignClaims() {
		if id.Shard(s.cfg.Shards) == shard && reported < backlogBatch {
			s.reportClaim(id, s.st.ForeignClaim(id).Request)
			reported++
		}
	}
}

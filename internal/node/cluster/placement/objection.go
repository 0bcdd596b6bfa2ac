package placement

import "slices"

// An Objection is the planner's reason to move leadership away from a member.
type Objection uint8

// The objections.
const (
	NoObjection  Objection = iota
	Departing              // the member is draining or gone, or its replica is being moved
	Unfit                  // the member's replica should lead only as a last resort; see Shard.Unfit
	NotPreferred           // the member is outside the preferred zones, and a member inside them can lead
	Uneven                 // the member leads more than its share of the shards, so one leadership will move
)

// ObjectionTo predicts whether the planner would undo a transfer of a shard's leadership to the member leader, and
// returns the reason. v is the view from before the transfer.
func ObjectionTo(v View, shard uint32, leader string) Objection {
	v.Shards = slices.Clone(v.Shards)
	s := &v.Shards[shard]
	s.Leader = leader
	if o := newPlan(v).objection(s); o != NoObjection {
		return o
	}
	for _, step := range Next(v) {
		if t, ok := step.(Transfer); ok && v.Shards[t.Shard].Leader == leader {
			return Uneven
		}
	}
	return NoObjection
}

// objection returns why a shard's current leader should hand over to another voter. It does not consider how many
// shards each member leads.
func (p *plan) objection(s *Shard) Objection {
	successor := p.successor(s)
	switch {
	case s.Leader == "" || successor == "":
		return NoObjection
	case p.mustHandOver(s):
		return Departing
	case slices.Contains(s.Unfit, s.Leader):
		return Unfit
	case p.favored(s, successor) && !p.favored(s, s.Leader):
		return NotPreferred
	}
	return NoObjection
}

// favored reports whether a member is a first choice to lead s: the member is in a preferred zone, and its replica is
// not one that should lead only as a last resort (s.Unfit).
func (p *plan) favored(s *Shard, id string) bool {
	return p.members[id].Preferred && !slices.Contains(s.Unfit, id)
}

package placement

import "slices"

// An Objection is the planner's reason to move leadership away from a member.
type Objection uint8

// The objections.
const (
	NoObjection  Objection = iota
	Departing              // the member is draining or gone, or its replica is being moved
	Unfit                  // its replica is unfit
	NotPreferred           // a preferred member can lead instead
	Uneven                 // it leads too many shards, and one of them will move
)

// ObjectionTo returns why the planner would undo a transfer of a shard to leader, given the view from before it.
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

// objection returns why a successor should take over a shard, regardless of load.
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

// favored reports whether a member is preferred as a leader, and its replica is fit.
func (p *plan) favored(s *Shard, id string) bool {
	return p.members[id].Preferred && !slices.Contains(s.Unfit, id)
}

package placement

import "slices"

// RemovalStalls reports whether a member that is being removed has a replica that the planner cannot move now. The shard
// then has no next step, and no live learner that is catching up to become a voter.
func RemovalStalls(v View, member string) bool {
	p := newPlan(v)
	return slices.ContainsFunc(v.Shards, func(s Shard) bool {
		catchingUp := slices.ContainsFunc(without(s.Learners, s.CaughtUp), func(id string) bool {
			return p.members[id].Up && slices.Contains(s.Want, id)
		})
		return slices.Contains(s.Voters, member) && !catchingUp && slices.Equal(p.repair(&s), s.Want) && p.converge(&s) == nil
	})
}

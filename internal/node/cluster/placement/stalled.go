package placement

import "slices"

// RemovalObstacles returns the members that keep a leaving member from giving up its votes, because they are down or
// draining. It omits a member whose return would not help, such as a draining voter while a spare is missing.
func RemovalObstacles(v View, leaving string) []Member {
	unavailable := slices.DeleteFunc(slices.Clone(v.Members), func(m Member) bool { return m.Gone || m.Up && !m.Draining })
	needed := map[string]bool{}
	for _, s := range v.Shards {
		if !slices.Contains(s.Voters, leaving) || !newPlan(v).stalls(&s) {
			continue
		}
		helpful := slices.DeleteFunc(slices.Clone(unavailable), func(m Member) bool { return newPlan(withAvailable(v, m.ID)).stalls(&s) })
		if len(helpful) == 0 { // no single member is enough
			return unavailable
		}
		for _, m := range helpful {
			needed[m.ID] = true
		}
	}
	return slices.DeleteFunc(unavailable, func(m Member) bool { return !needed[m.ID] })
}

// stalls reports whether the shard has no next step, and no live learner that is catching up to become a voter.
func (p *plan) stalls(s *Shard) bool {
	catchingUp := slices.ContainsFunc(without(s.Learners, s.CaughtUp), func(id string) bool {
		return p.members[id].Up && slices.Contains(s.Want, id)
	})
	return !catchingUp && slices.Equal(p.repair(s), s.Want) && p.converge(s) == nil
}

// withAvailable returns a copy of v in which a member is up and not draining.
func withAvailable(v View, id string) View {
	v.Members = slices.Clone(v.Members)
	m := &v.Members[slices.IndexFunc(v.Members, func(m Member) bool { return m.ID == id })]
	m.Up, m.Draining = true, false
	return v
}

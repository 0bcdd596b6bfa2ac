package placement

import (
	"cmp"
	"slices"
)

// Voter describes how well a voter could lead its shard, given the state of its network.
type Voter struct {
	ID          string
	Isolated    bool     // other members cannot connect to it
	Unreachable []string // what it cannot connect to although another member can; without duplicates
	Probes      bool     // false if its version cannot probe, so that Unreachable is unknown
	Preferred   bool     // as in Member
	Leads       int      // the number of shards that it leads
}

// Handover returns the candidate that should take over from leader, or "" if the leader should stay.
//
// A successor must be strictly better, so leadership cannot move in a circle while the faults stay the same.
func Handover(leader Voter, candidates []Voter) string {
	better := slices.DeleteFunc(slices.Clone(candidates), func(v Voter) bool { return !v.betterThan(leader) })
	if len(better) == 0 {
		return ""
	}
	return slices.MinFunc(better, func(a, b Voter) int {
		return cmp.Or(
			cmp.Compare(len(a.Unreachable), len(b.Unreachable)),
			-compareBool(a.Probes, b.Probes),
			-compareBool(a.Preferred, b.Preferred),
			cmp.Compare(a.Leads, b.Leads),
		)
	}).ID
}

// betterThan reports whether v reaches everything that leader does, and more. One service's outage is never
// traded for another's. Isolation is worse than either, because it affects the requests for all services.
func (v Voter) betterThan(leader Voter) bool {
	if v.Isolated || leader.Isolated {
		return !v.Isolated
	}
	return len(v.Unreachable) < len(leader.Unreachable) && len(without(v.Unreachable, leader.Unreachable)) == 0
}

// Isolated reports whether most other members cannot call a member, not even through a relay. reaches has an
// entry for each other member that is up, and lists the members that respond to it.
func Isolated(member string, reaches map[string][]string) bool {
	leadsToMember := func(id string) bool { return id == member || slices.Contains(reaches[id], member) }
	failing := 0
	// order does not matter: the members are counted
	for _, reached := range reaches {
		// A member that reaches no peer is more likely to have the fault itself.
		if len(reached) > 0 && !slices.ContainsFunc(reached, leadsToMember) {
			failing++
		}
	}
	return 2*failing > len(reaches)
}

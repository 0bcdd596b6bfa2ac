// Package placement plans a cluster's next membership and leadership changes. Its goals are that every shard
// has its voters on nodes that are staying and in different zones, that preferred nodes lead, that replicas and
// leaders are spread evenly, and that little moves.
//
//	view (members, current replicas, desired voters) -> Next -> steps
//	steps are executed in any order, or fail -> a new view -> Next -> ... -> no steps: settled
//
// A step is one change to one shard, and each call returns at most one step per shard. The planner keeps no
// state between calls, since the next view shows the outcome of each step. The node that executes the steps
// can therefore crash at any point, and another node continues.
//
// Why the obvious alternatives are not used:
//   - A target computed from scratch (a hash ring, round robin) moves many replicas after a small change.
//     Instead, the desired voters are recorded, and changed only where they need repair.
//   - Removing a voter before adding its replacement saves a step, but leaves the shard one voter short in
//     the meantime. Instead, the new voter first catches up as a learner, and the old one is removed last.
//   - Balancing leaders between each pair of nodes that share a shard does not balance the cluster: a chain
//     of four nodes may lead 4, 3, 2 and 1 shards. Leadership is shifted along the whole chain at once.
//   - Two voters tolerate no more failures than one, since the quorum is both. A shard grows from one voter
//     to three.
//   - A node that is down usually comes back, so it is not replaced until an operator, or a program acting
//     for one, declares it gone.
package placement

import (
	"cmp"
	"slices"
)

// Member is a node of the cluster.
type Member struct {
	ID       string
	Up       bool // the member has been heard from recently
	Draining bool // the member must lead nothing and get no new replicas, but keeps its current replicas
	Gone     bool // an operator has removed the member, so it must have no replicas

	Zone       string // normalized by zone.Key; empty if unknown
	FormerZone string // the previous zone, also normalized, if the member's zone changed at its last start
	Preferred  bool   // the operator wants leaders in this member's zone
}

// Shard is the current and the desired placement of one shard.
type Shard struct {
	ID       uint32
	Voters   []string // sorted, as are the other lists
	Learners []string // replicas that receive the log but have no vote
	CaughtUp []string // the voters and learners that have nearly the whole log
	Unfit    []string // replicas that would reject some requests, and so lead only as a last resort
	Leader   string   // empty if unknown
	Want     []string // the desired voters, as the latest Place step recorded them; nil before the first
}

// View is the state of a cluster at one moment.
type View struct {
	Members  []Member
	Shards   []Shard
	Replicas int    // desired number of voters per shard; odd
	Registry uint32 // the shard with the service registry, which every member replicates as a voter or a learner
}

// Step is one of Place, AddLearner, Promote, Demote, Remove and Transfer.
type Step interface{ step() }

// Place records the desired voters of a shard.
type Place struct {
	Shard  uint32
	Voters []string
}

// AddLearner adds a replica without a vote, so that it can catch up.
type AddLearner struct {
	Shard  uint32
	Member string
}

// Promote turns a learner into a voter.
type Promote struct {
	Shard  uint32
	Member string
}

// Demote turns a voter into a learner.
type Demote struct {
	Shard  uint32
	Member string
}

// Remove removes a replica.
type Remove struct {
	Shard  uint32
	Member string
}

// Transfer transfers leadership to a voter.
type Transfer struct {
	Shard uint32
	To    string
}

func (Place) step()      {}
func (AddLearner) step() {}
func (Promote) step()    {}
func (Demote) step()     {}
func (Remove) step()     {}
func (Transfer) step()   {}

// plan is the working state of one call to Next.
type plan struct {
	v       View
	members map[string]Member
	wanted  map[string]int // per member, the number of shards that want it as a voter
	leading map[string]int // per member, the number of shards that it leads
	steps   []Step

	preferredQuorum int // how many of a shard's voters should be in preferred zones; 0 if no member is in one
}

func newPlan(v View) *plan {
	p := &plan{v: v, members: map[string]Member{}, wanted: map[string]int{}, leading: map[string]int{}}
	for _, m := range v.Members {
		p.members[m.ID] = m
		if m.Preferred {
			p.preferredQuorum = v.Replicas/2 + 1
		}
	}
	for i := range v.Shards {
		s := &v.Shards[i]
		for _, id := range s.wants() {
			p.wanted[id]++
		}
		if s.Leader != "" {
			p.leading[s.Leader]++
		}
	}
	return p
}

// Next returns the steps to execute now. It returns no steps if the cluster is settled or has to wait for a member. The
// view's members and shards must be sorted by id.
func Next(v View) []Step {
	p := newPlan(v)
	busy := map[uint32]bool{} // shards that already have a step, or are waiting
	settled := true
	for i := range v.Shards {
		s := &v.Shards[i]
		if want := p.repair(s); s.Want == nil || !slices.Equal(want, s.Want) {
			p.add(Place{s.ID, want})
			busy[s.ID], settled = true, false
			continue
		}
		if step := p.converge(s); step != nil {
			p.add(step)
			busy[s.ID], settled = true, false
		} else if !slices.Equal(s.Voters, s.Want) {
			busy[s.ID] = true
			// The shard cannot move towards its desired voters yet. That normally postpones the rebalancing of other
			// shards. The exception is a shard that waits only for members that are down, because that wait may be
			// long.
			settled = settled && len(s.Voters) <= len(s.Want) &&
				!slices.ContainsFunc(without(s.Want, s.Voters), func(id string) bool { return p.members[id].Up })
		} else if p.correct(s) {
			busy[s.ID], settled = true, false
		}
	}
	if settled {
		p.spread(busy)
	}
	p.lead(busy)
	return p.steps
}

func (p *plan) add(s Step) { p.steps = append(p.steps, s) }

func (s *Shard) wants() []string {
	if s.Want == nil {
		return s.Voters
	}
	return s.Want
}

// size returns the number of voters that a shard should have. now is the shard's current number of desired voters.
func (p *plan) size(now int) int {
	staying := 0
	for _, m := range p.v.Members {
		if !m.Gone {
			staying++
		}
	}
	switch {
	case staying >= p.v.Replicas:
		return p.v.Replicas
	case staying%2 == 1:
		return staying
	}
	// Four voters tolerate no more failures than three, so a shard does not grow to an even number of voters. But each
	// voter is also a copy of the data, so a shard that already has the even number does not shrink.
	return max(1, min(max(now, staying-1), staying))
}

// repair returns what the shard's desired voters should be. It drops the members that an operator has removed, and then
// drops or adds members to reach the target number of voters (see size).
func (p *plan) repair(s *Shard) []string {
	now := s.wants()
	size := p.size(len(now))
	want := slices.DeleteFunc(slices.Clone(now), func(id string) bool {
		m, ok := p.members[id]
		return !ok || m.Gone
	})
	// Drop the voter whose removal leaves the best spread across zones. On a tie, spare the leader, and drop the most
	// loaded member.
	for len(want) > size {
		i := p.pick(want, func(a, b string) int {
			return cmp.Or(p.compareRemoving(want, a, b), compareBool(a == s.Leader, b == s.Leader), -cmp.Compare(p.wanted[a], p.wanted[b]))
		})
		p.wanted[want[i]]--
		want = slices.Delete(want, i, i+1)
	}
	for len(want) < size {
		id := p.newVoter(s, want)
		if id == "" {
			break // no eligible member is up
		}
		p.wanted[id]++
		want = append(want, id)
	}
	// Do not grow to an even number of voters while too few members are available. For example, two voters must both be
	// up for a quorum, so a single voter waits until two more can be added.
	if n := len(want); n > len(now) && n < size && n%2 == 0 {
		p.wanted[want[n-1]]--
		want = want[:n-1]
	}
	slices.Sort(want)
	if len(want) == 0 || len(want) < len(now) && len(want) < size {
		return now // no replacement is available: keep the voters, even removed members, rather than shrink the group
	}
	if p.awaitsSaferMember(s, want) {
		for _, id := range without(want, now) {
			p.wanted[id]--
		}
		return now
	}
	return want
}

// available returns the members that may take a new replica or a leadership.
func (p *plan) available() (ids []string) {
	for _, m := range p.v.Members {
		if m.Up && !m.Draining && !m.Gone {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// newVoter returns the member to add to a shard's desired voters, or "" if no member is available. It chooses the
// member that gives the best layout across zones. Among equal members it chooses the least loaded, and then a current
// voter of the shard.
func (p *plan) newVoter(s *Shard, want []string) string {
	free := without(p.available(), want)
	if len(free) == 0 {
		return ""
	}
	has := func(id string) bool { return slices.Contains(s.Voters, id) }
	return free[p.pick(free, func(a, b string) int {
		return cmp.Or(p.compareAdding(want, a, b), cmp.Compare(p.wanted[a], p.wanted[b]), -compareBool(has(a), has(b)))
	})]
}

// pick returns the index of the first minimal element.
func (p *plan) pick(list []string, compare func(a, b string) int) int {
	best := 0
	for i := range list {
		if compare(list[i], list[best]) < 0 {
			best = i
		}
	}
	return best
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// converge returns the next step from the shard's current voters towards its desired voters. It returns nil if no step
// is needed or the shard has to wait.
func (p *plan) converge(s *Shard) Step {
	if s.Leader == "" {
		return nil
	}
	missing, extra := without(s.Want, s.Voters), without(s.Voters, s.Want)
	if len(s.Voters) > len(s.Want) { // the desired voters changed during a move: remove one voter before adding the next
		if step := p.shrink(s, extra); step != nil {
			return step
		}
	}
	for _, id := range missing {
		switch {
		case !p.members[id].Up:
		case !slices.Contains(s.Learners, id):
			return AddLearner{s.ID, id}
		case slices.Contains(s.CaughtUp, id) && p.survives(append(slices.Clone(s.Voters), id)):
			return Promote{s.ID, id}
		}
	}
	if s.ID == p.v.Registry { // every member must replicate the registry shard, even while a change of its voters is waiting
		for _, m := range p.v.Members {
			if m.Up && !m.Gone && !slices.Contains(s.Voters, m.ID) && !slices.Contains(s.Learners, m.ID) {
				return AddLearner{s.ID, m.ID}
			}
		}
	}
	if len(missing) == 0 && len(extra) > 0 {
		return p.shrink(s, extra)
	}
	for _, id := range s.Learners {
		if m, ok := p.members[id]; !ok || m.Gone || s.ID != p.v.Registry && !slices.Contains(s.Want, id) {
			return Remove{s.ID, id}
		}
	}
	return nil
}

// shrink returns the next step towards removing one of the extra voters, or nil if the shard has to wait. It prefers to
// remove a voter that is down, and then the voter whose removal leaves the best layout across zones. Among equal voters
// it picks the leader last. If it does pick the leader, the step is a transfer of leadership, and a later step removes
// the voter.
func (p *plan) shrink(s *Shard, extra []string) Step {
	up := func(id string) bool { return p.members[id].Up || id == s.Leader }
	id := extra[p.pick(extra, func(a, b string) int {
		return cmp.Or(compareBool(up(a), up(b)), p.compareRemoving(s.Voters, a, b), compareBool(a == s.Leader, b == s.Leader))
	})]
	if id == s.Leader {
		if to := p.successor(s); to != "" {
			p.leading[to]++
			p.leading[s.Leader]--
			return Transfer{s.ID, to}
		}
		return nil
	}
	if !p.survives(without(s.Voters, []string{id})) {
		return nil
	}
	// A member that stays in the cluster remains a learner of the registry shard. A node takes its removal from that
	// shard to mean that it was removed from the cluster.
	if s.ID == p.v.Registry && !p.members[id].Gone {
		return Demote{s.ID, id}
	}
	return Remove{s.ID, id}
}

// survives reports whether a quorum of the voters is up.
func (p *plan) survives(voters []string) bool {
	up := 0
	for _, id := range voters {
		if p.members[id].Up {
			up++
		}
	}
	return 2*up > len(voters)
}

// successors returns the members that could take over as the shard's leader. A successor is a current and desired voter
// other than the leader, which is up and caught up, and is neither draining nor gone. A replica that would reject some
// requests (Shard.Unfit) qualifies only if the leader must hand over.
//
// Members that are in a preferred zone and not unfit are favored. If any successor is favored, or if the current leader
// is favored and may stay, only favored successors are returned.
func (p *plan) successors(s *Shard) (able []string) {
	for _, id := range s.Voters {
		if slices.Contains(s.Unfit, id) && !p.mustHandOver(s) {
			continue
		}
		if m := p.members[id]; id != s.Leader && m.Up && !m.Draining && !m.Gone &&
			slices.Contains(s.Want, id) && slices.Contains(s.CaughtUp, id) {
			able = append(able, id)
		}
	}
	favored := slices.DeleteFunc(slices.Clone(able), func(id string) bool { return !p.favored(s, id) })
	if len(favored) > 0 || p.favored(s, s.Leader) && !p.mustHandOver(s) {
		return favored
	}
	return able
}

// successor chooses the shard's next leader. Among the members that could take over (see successors), it returns the
// member that leads the fewest shards. It returns "" if no member can take over.
func (p *plan) successor(s *Shard) string {
	able := p.successors(s)
	if len(able) == 0 {
		return ""
	}
	return able[p.pick(able, func(a, b string) int { return cmp.Compare(p.leading[a], p.leading[b]) })]
}

// spread moves replicas from the most loaded members to the least loaded, until their counts differ by at most
// one, or the zones allow no further move.
func (p *plan) spread(busy map[uint32]bool) {
	for range p.v.Shards {
		if !slices.ContainsFunc(p.emptiestOfEachZone(), func(to string) bool { return p.move(busy, p.available(), to) }) {
			return
		}
	}
}

// emptiestOfEachZone returns the least loaded available member of each zone, in ascending order of load.
func (p *plan) emptiestOfEachZone() (emptiest []string) {
	able := p.available()
	slices.SortStableFunc(able, func(a, b string) int { return cmp.Compare(p.wanted[a], p.wanted[b]) })
	seen := map[string]bool{}
	for _, id := range able {
		if zone := p.members[id].Zone; !seen[zone] {
			seen[zone] = true
			emptiest = append(emptiest, id)
		}
	}
	return emptiest
}

// move plans to move one replica from a more loaded member (the donor) to the target member, to. It reports whether it
// found a replica to move. able lists the possible donors. A donor must be a desired voter of at least two more shards
// than the target.
func (p *plan) move(busy map[uint32]bool, able []string, to string) bool {
	slices.SortStableFunc(able, func(a, b string) int { return -cmp.Compare(p.wanted[a], p.wanted[b]) })
	for _, from := range able {
		if p.wanted[from] < p.wanted[to]+2 {
			return false
		}
		var give *Shard // the shard whose replica moves; preferably a shard that the donor does not lead
		for i := range p.v.Shards {
			s := &p.v.Shards[i]
			if busy[s.ID] || !slices.Contains(s.Want, from) || slices.Contains(s.Want, to) || !p.mayMove(s.Want, from, to) {
				continue
			}
			if give == nil || give.Leader == from && s.Leader != from {
				give = s
			}
		}
		if give == nil {
			continue
		}
		p.replace(give, from, to)
		busy[give.ID] = true
		return true
	}
	return false
}

// replace adds a Place step that swaps one of the shard's desired voters (from) for another member (to).
func (p *plan) replace(s *Shard, from, to string) {
	p.wanted[from]--
	p.wanted[to]++
	p.add(Place{s.ID, replaced(s.Want, from, to)})
}

// lead plans leadership transfers. First it moves leadership away from members that should not lead. Then it moves
// leadership from the members that lead the most shards to the members that lead the fewest.
func (p *plan) lead(busy map[uint32]bool) {
	for i := range p.v.Shards {
		s := &p.v.Shards[i]
		if !busy[s.ID] && p.objection(s) != NoObjection {
			p.transfer(busy, s, p.successor(s))
		}
	}
	for range p.v.Shards {
		hops := p.relieve(busy)
		if hops == nil {
			return
		}
		for _, h := range hops {
			p.transfer(busy, h.shard, h.to)
		}
	}
}

func (p *plan) transfer(busy map[uint32]bool, s *Shard, to string) {
	p.leading[to]++
	p.leading[s.Leader]--
	busy[s.ID] = true
	p.add(Transfer{s.ID, to})
}

// A hop is one leadership transfer.
type hop struct {
	shard *Shard
	to    string
}

// relieve finds transfers that shift one leadership from a busy member to a member that leads at least two fewer
// shards. The two members need not share a shard. For example, A hands a shard to B, and B hands a different shard to
// C. Without such chains, every pair of members that share a shard could be balanced while the cluster is not.
func (p *plan) relieve(busy map[uint32]bool) []hop {
	from := p.available()
	slices.SortStableFunc(from, func(a, b string) int { return -cmp.Compare(p.leading[a], p.leading[b]) })
	for _, id := range from {
		if p.leading[id] < p.leading[from[len(from)-1]]+2 {
			break
		}
		if hops := p.chain(busy, id); hops != nil {
			return hops
		}
	}
	return nil
}

// chain returns the shortest chain of leadership transfers that starts at the given member, and ends at a member that
// leads at least two fewer shards. It returns nil if there is no such chain.
func (p *plan) chain(busy map[uint32]bool, from string) []hop {
	came := map[string]hop{from: {}}
	for queue := []string{from}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		for i := range p.v.Shards {
			s := &p.v.Shards[i]
			if busy[s.ID] || s.Leader != at {
				continue
			}
			for _, to := range p.successors(s) {
				if _, seen := came[to]; seen {
					continue
				}
				came[to] = hop{s, to}
				if p.leading[to]+2 > p.leading[from] {
					queue = append(queue, to)
					continue
				}
				var hops []hop
				for h := came[to]; h.shard != nil; h = came[h.shard.Leader] {
					hops = append(hops, h)
				}
				return hops
			}
		}
	}
	return nil
}

// without returns the elements of a that are not in b.
func without(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(id string) bool { return slices.Contains(b, id) })
}

// mustHandOver reports whether a shard's leader has to give up its leadership, even to a replica that would reject some
// requests (Shard.Unfit).
func (p *plan) mustHandOver(s *Shard) bool {
	m := p.members[s.Leader]
	return m.Draining || m.Gone || !slices.Contains(s.Want, s.Leader)
}

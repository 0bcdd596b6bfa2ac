package replog

import (
	"cmp"
	"context"
	"slices"

	"github.com/hashicorp/raft"
)

// This file holds the rules for replacing a dead leader before the election timeout; see "Fast failover" in
// DESIGN.md. The caller detects the death and carries the messages:
//
//	candidate: Candidacies -> each other voter: Consider -> candidate: Campaign
//
// These rules decide only when an election starts. The election itself is Raft's, so a mistake here can cost
// an unnecessary election, but not an entry.

// Candidacy is a voter's request to start an election in one shard.
type Candidacy struct {
	Shard     uint32 `json:"shard"`
	Term      uint64 `json:"term"` // the candidate's current term; the election is for the next one
	LastTerm  uint64 `json:"last_term"`
	LastIndex uint64 `json:"last_index"`
}

// Verdict is a voter's response to another voter's request to start an election (a Candidacy). An unknown value counts
// as Abstain.
type Verdict string

// The verdicts.
const (
	// Abstain means that the node cannot confirm the leader's death, or cannot vote for the candidate in this shard.
	Abstain Verdict = "abstain"
	// Support means that the voter confirms the leader's death, and will not itself start an early election while in
	// the candidate's current term.
	Support Verdict = "support"
	// Veto prevents the early election: the responding voter is a better candidate itself, or knows of another leader or
	// election.
	Veto Verdict = "object"
)

// pledge records which candidate this node supports for the election of term+1. The candidate may be this node itself.
// A node that has supported another candidate does not start that election early, which avoids a split vote.
type pledge struct {
	term      uint64
	candidate string
}

// Orphaned reports whether the death of member would leave any shard in which this node votes without a leader. A shard
// counts if member is its leader, or if the shard has no known leader and member is one of its voters.
func (l *Log) Orphaned(member string) bool {
	return slices.ContainsFunc(l.groups, func(g *group) bool { return g.orphanedBy(member) })
}

// Candidacies returns a Candidacy for each shard in which this node could replace a dead leader. dead is the id of the
// member that died. The caller must have confirmed the death.
func (l *Log) Candidacies(dead string) []Candidacy {
	var list []Candidacy
	for _, g := range l.groups {
		g.pledgeMu.Lock()
		if own, ok := g.position(); ok && g.mayCampaign(dead, own.Term) {
			list = append(list, own)
		}
		g.pledgeMu.Unlock()
	}
	return list
}

// Consider returns this node's verdict on another member's request to replace a dead leader. dead is the id of the
// member that died. The caller must have confirmed the death itself, without relying on the candidate.
func (l *Log) Consider(dead, candidate string, c Candidacy) Verdict {
	if c.Shard >= l.Shards() {
		return Abstain
	}
	g := l.groups[c.Shard]
	g.pledgeMu.Lock()
	defer g.pledgeMu.Unlock()
	voters := g.voters()
	own, ok := g.position()
	if !ok || !g.canVote(voters) || !slices.Contains(voters, candidate) {
		return Abstain
	}
	if leader := g.Leader(); leader != "" && leader != dead || max(own.Term, g.pledge.term) > c.Term {
		return Veto
	}
	self := l.id.member()
	switch g.pledge {
	case pledge{c.Term, self}:
		return Veto
	case pledge{c.Term, candidate}:
		// This node has already supported the candidate, and so has given up its own candidacy. It repeats the support
		// even if its log has since grown beyond the candidate's.
		return Support
	}
	ahead := cmp.Or(cmp.Compare(c.LastTerm, own.LastTerm), cmp.Compare(c.LastIndex, own.LastIndex))
	if ahead < 0 {
		return Veto
	}
	if ahead == 0 {
		order := successionOrder(voters, dead, c.Shard, len(l.groups[0].Members()))
		// The logs are equally up to date, so a fixed ranking of the voters breaks the tie. This node's better rank
		// counts only if this node is in the candidate's term. With an older term, this node could not start the
		// election itself, because the candidate would object.
		precedes := own.Term == c.Term && slices.Index(order, self) < slices.Index(order, candidate)
		if precedes || g.raft.State() != raft.Follower {
			return Veto
		}
	}
	g.pledge = pledge{c.Term, candidate}
	return Support
}

// Campaign starts an election if no voter objects to the candidacy, and a quorum supports the candidacy. This node
// counts towards the quorum. verdicts holds the responses by member. Campaign reports whether it started the election.
func (l *Log) Campaign(ctx context.Context, dead string, c Candidacy, verdicts map[string]Verdict) bool {
	g := l.groups[c.Shard]
	voters, supporters := g.voters(), 1
	for _, m := range voters {
		switch verdicts[m] {
		case Veto:
			return false
		case Support:
			supporters++
		case Abstain:
		}
	}
	g.pledgeMu.Lock()
	ok := supporters > len(voters)/2 && g.mayCampaign(dead, c.Term)
	if ok {
		g.pledge = pledge{c.Term, l.id.member()}
	}
	g.pledgeMu.Unlock()
	if !ok {
		return false
	}
	// Send TimeoutNow to the local Raft instance, as in a leadership transfer. The election then skips the pre-vote,
	// and the other voters grant their votes although they still regard the dead member as their leader.
	select {
	case g.transport.rpcs <- localRPC(&raft.TimeoutNowRequest{RPCHeader: g.transport.header()}):
		return true
	case <-ctx.Done():
	case <-l.closing:
	}
	return false
}

// Voters returns the member ids of a shard's voters, as known to this node.
func (l *Log) Voters(shard uint32) []string { return l.groups[shard].voters() }

func (g *group) voters() []string {
	var voters []string
	for _, m := range g.Members() {
		if m.Voter {
			voters = append(voters, m.Member)
		}
	}
	return voters
}

func (g *group) canVote(voters []string) bool {
	return slices.Contains(voters, g.log.id.member()) && g.transport.participating.Load() && g.log.failure() == nil
}

// orphanedBy reports whether this node can vote in the shard, and the death of member would leave the shard without a
// leader. That is so if member is the leader, or if member is a voter and no leader is known. The second case is needed
// because a voter forgets its leader as soon as it sees a higher term, even if that term's election fails.
func (g *group) orphanedBy(member string) bool {
	leader, voters := g.Leader(), g.voters()
	return (leader == member || leader == "" && slices.Contains(voters, member)) && g.canVote(voters)
}

// mayCampaign reports whether this node may start an early election for term+1, to replace the dead member. The node
// must still be in term, and must not have supported a candidate for that election yet. It must also be a follower,
// because the Raft library does not restart an election that is in progress. The caller must hold pledgeMu.
func (g *group) mayCampaign(dead string, term uint64) bool {
	return g.pledge.term < term && g.orphanedBy(dead) && g.raft.State() == raft.Follower && g.raft.CurrentTerm() == term
}

// position returns this node's term and the end of its log. ok is false if the log is empty or unreadable.
func (g *group) position() (_ Candidacy, ok bool) {
	var last raft.Log
	err := g.store.read(g.raft.LastIndex(), &last)
	return Candidacy{Shard: g.shard, Term: g.raft.CurrentTerm(), LastTerm: last.Term, LastIndex: last.Index}, err == nil
}

// successionOrder ranks the surviving voters of a shard, to break the tie between candidates with equal logs. The order
// rotates from shard to shard, so that the dead member's shards go to different nodes. The rotation spreads both
// consecutive shards (0, 1, 2) and shards that were assigned round-robin (0, 3, 6 with three nodes).
func successionOrder(voters []string, dead string, shard uint32, nodes int) []string {
	order := slices.DeleteFunc(slices.Sorted(slices.Values(voters)), func(m string) bool { return m == dead })
	if len(order) == 0 || nodes == 0 {
		return order
	}
	first := (int(shard)/nodes + int(shard)%nodes) % len(order)
	return slices.Concat(order[first:], order[:first])
}

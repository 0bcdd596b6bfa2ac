package findings

import (
	"slices"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// voterLagging returns one finding for all the shards in which a member lags, or none.
func (s *Snapshot) voterLagging(m *wire.Member) []Finding {
	var shards []string
	var longest time.Duration
	atQuorumLimit := false
	for i := range s.Cluster.Shards {
		r := &s.Cluster.Shards[i]
		if lag, lags := lagOf(r, m.ID); lags {
			shards = append(shards, strconv.Itoa(int(r.Shard)))
			longest = max(longest, lag)
			atQuorumLimit = atQuorumLimit || s.currentVoters(r) <= len(r.Voters)/2+1
		}
	}
	if len(shards) == 0 {
		return nil
	}
	if impairment := s.vitalsOf(m.ID).Impairment; impairment != nil && impairment.Isolated { // NodeImpaired names the cause
		return nil
	}
	node := s.nodeArgument(m.ID, m.Name)
	f := Finding{
		Kind: VoterLagging, Severity: Warning, Subject: node, Since: s.At.Add(-longest),
		Cause: "Node " + node + " is " + FormatDuration(longest) + " behind in " +
			plural(len(shards), "shard ", "shards ") + joinNames(shards),
		Affected:    []Affected{{Text: count(len(shards), "shard") + plural(len(shards), " is", " are") + " missing a current replica."}},
		NotAffected: "No decision is lost.",
		Outlook:     "It catches up automatically if its network and its disk are faster than the log grows.",
		Remedies: []Remedy{
			showClusterRemedy("It has just returned or joined", "Wait until it has caught up before you stop another node."),
			{Case: "The lag keeps growing", Advice: "Check its disk, its CPU and its link to the leader. Give it more, or reduce the load."},
		},
	}
	if atQuorumLimit {
		f.Affected = append(f.Affected, Affected{Text: "If another node stops, transactions may wait until " + node + " has caught up."})
	}
	return []Finding{f}
}

func lagOf(r *wire.ShardReplicas, member string) (lag time.Duration, lags bool) {
	i := slices.IndexFunc(r.Lagging, func(v wire.LaggingVoter) bool { return v.Member == member })
	if i < 0 {
		return 0, false
	}
	return r.Lagging[i].Lag, true
}

// currentVoters counts the voters of a shard that are up and do not lag.
func (s *Snapshot) currentVoters(r *wire.ShardReplicas) (n int) {
	for i := range s.Cluster.Members {
		m := &s.Cluster.Members[i]
		if _, lags := lagOf(r, m.ID); !lags && m.State != wire.MemberDown && slices.Contains(r.Voters, m.ID) {
			n++
		}
	}
	return n
}

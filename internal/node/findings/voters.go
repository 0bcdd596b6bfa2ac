package findings

import (
	"fmt"
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// shardsMissingVoters returns the shards that have fewer voters than they should. A node that never had peers is not
// expected to have more, and the voters of a shard without a leader may be unknown.
func shardsMissingVoters(c *wire.Cluster) (shards []wire.ShardReplicas) {
	for _, r := range c.Shards {
		if (len(c.Members) > 1 || c.HadPeers) && !leaderless(r) && len(r.Voters) > 0 && len(r.Voters) < c.Replicas {
			shards = append(shards, r)
		}
	}
	return shards
}

// votersMissing is a warning only if a shard is left with two voters, which both must run, or if one node is left of
// several. A growing cluster never rests at two, because the balancer keeps one voter until it can add two.
func (s *Snapshot) votersMissing() []Finding {
	var shards []string
	want, fewest := s.Cluster.Replicas, s.Cluster.Replicas
	for _, r := range shardsMissingVoters(&s.Cluster) {
		shards = append(shards, strconv.Itoa(int(r.Shard)))
		fewest = min(fewest, len(r.Voters))
	}
	n := len(shards)
	if n == 0 {
		return nil
	}
	f := Finding{
		Kind: VotersMissing, Severity: Notice, Outlook: needsOperator, NotAffected: "Nothing is blocked now.",
		Cause: fmt.Sprintf("%s %s %s only %d of %d voters",
			plural(n, "Shard", "Shards"), joinNames(shards), plural(n, "has", "have"), fewest, want),
		Affected: []Affected{{Text: "Transactions stop with the failure or restart of " + count((fewest+1)/2, "voter") + "."}},
	}
	nodes := 0
	for i := range s.Cluster.Members {
		if staying(&s.Cluster.Members[i]) {
			nodes++
		}
	}
	f.Remedies = s.unavailableNodeRemedies()
	if usable := nodes - len(f.Remedies); fewest == 2 && usable <= fewest || nodes == 1 {
		f.Severity = Warning
	}
	if nodes < want {
		fewer := max(1, nodes-(nodes+1)%2)
		f.Remedies = append(f.Remedies,
			Remedy{Case: "There are too few nodes", Advice: "Add " + count(want-nodes, "node") + ".", Command: "assent cluster add"},
			Remedy{
				Case: "The cluster is meant to be smaller", Advice: "Lower the number of voters.",
				Command: fmt.Sprintf("assent cluster replicas %d", fewer), Action: SetReplicas, Target: fmt.Sprint(fewer),
			})
	}
	if len(f.Remedies) == 0 {
		f.Outlook = "The balancer is adding voters, which clears this."
		f.Remedies = []Remedy{showClusterRemedy("It persists", "Check that the learners are catching up.")}
	}
	return []Finding{f}
}

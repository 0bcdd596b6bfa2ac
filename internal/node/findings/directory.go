package findings

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// quorumGone reports whether some shard has lost a data directory, and has too few voters left that are up and have theirs.
func (s *Snapshot) quorumGone() bool {
	return slices.ContainsFunc(s.Cluster.Shards, func(r wire.ShardReplicas) bool {
		gone, down := 0, 0
		for _, voter := range r.Voters {
			if s.vitalsOf(voter).DirectoryGone {
				gone++
			} else if slices.ContainsFunc(s.Cluster.Members, func(m wire.Member) bool { return m.ID == voter && m.State == wire.MemberDown }) {
				down++
			}
		}
		return gone > 0 && 2*(gone+down) >= len(r.Voters)
	})
}

func (s *Snapshot) directoryGone(m *wire.Member) Finding {
	node := s.nodeArgument(m.ID, m.Name)
	f := Finding{
		Kind: FileUnusable, Severity: Critical, Subject: node, Outlook: needsOperator,
		Cause:    "The data directory of node " + node + " was deleted, moved or replaced",
		Affected: []Affected{{Text: "The node acknowledges nothing more. Its state is only in its memory, and is lost when it stops."}},
		Remedies: []Remedy{
			{Case: "You have no backup of this state", Advice: "Take one before you stop any node.", Command: "assent backup --out FILE"},
			{Case: "It was only moved", Advice: "Move it back, and restart the node."},
		},
	}
	if s.quorumGone() {
		f.Affected = append(f.Affected, Affected{Text: "Transactions cannot begin or end."})
		for _, other := range s.Cluster.Members {
			if other.State == wire.MemberDown {
				f.Remedies = append(f.Remedies, Remedy{
					Case:   "Node " + other.Name + ", which is down, still has its directory",
					Advice: "Start or reconnect it first. That may bring the quorum back.",
				})
			}
		}
		if len(s.Cluster.Members) > 1 {
			f.Remedies = append(f.Remedies, Remedy{
				Case:    "The backup is rejected because it may lack commits",
				Advice:  "Stop only the nodes that still have their directories, and salvage those.",
				Command: "assent backup --data DIR --out FILE",
			})
		}
		f.Remedies = append(f.Remedies, Remedy{
			Case: "It is lost", Advice: "Once you have the backup, stop all nodes and restore it.", Command: "assent restore --help",
		})
		return f
	}
	f.NotAffected = "The other nodes have the data."
	f.Remedies = append(f.Remedies,
		removeNodeRemedy(m, "It is lost", "Stop the node and remove it. Then start it with an empty directory and --join."))
	return f
}

package findings

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// removeNodeRemedy names the member by its id, because a replacement may have its name by the time that the operator acts.
func removeNodeRemedy(m *wire.Member, when, advice string) Remedy {
	return Remedy{Case: when, Advice: advice, Command: "assent cluster remove " + m.ID, Action: RemoveNode, Target: m.ID}
}

func (s *Snapshot) removalsWaiting() (all []Finding) {
	for _, m := range s.Cluster.Members {
		if m.RemovalObstacle == "" {
			continue
		}
		node := s.nodeArgument(m.ID, m.Name)
		var remedies []Remedy
		for i := range s.Cluster.Members {
			if o := &s.Cluster.Members[i]; slices.Contains(m.RemovalWaitsFor, o.ID) {
				remedies = append(remedies, s.remediesToTakeReplicas(o)...)
			}
		}
		f := Finding{
			Kind: RemovalWaiting, Severity: Warning, Subject: node, Outlook: "It continues by itself once other nodes can take over.",
			Cause:    "The removal of node " + node + " waits, because " + m.RemovalObstacle,
			Affected: []Affected{{Text: "The node is down, but still counts as a voter."}},
			Remedies: append(remedies,
				Remedy{Case: "No other node can take its replicas", Advice: "Add one.", Command: "assent cluster add"},
				Remedy{
					Case: "The node should stay", Advice: "Cancel the removal.",
					Command: "assent cluster undrain " + node, Action: CancelRemoval, Target: m.ID,
				}),
		}
		if m.State == wire.MemberUp {
			f.Affected[0].Text = "The node still votes, so keep it running."
		}
		all = append(all, f)
	}
	return all
}

// nodeRemoved is the only finding of a node that has been removed, because its view of the cluster is no longer updated.
func (s *Snapshot) nodeRemoved() Finding {
	ask := Remedy{Case: "You want the cluster's status", Advice: "Ask another node."}
	if i := slices.IndexFunc(s.Cluster.Members, func(m wire.Member) bool { return m.State == wire.MemberUp && m.HTTP != "" }); i >= 0 {
		ask.Command = "assent status --url " + s.Cluster.Members[i].HTTP
	}
	return Finding{
		Kind: NodeRemoved, Severity: Warning, Subject: s.Cluster.Node, Outlook: needsOperator,
		Cause:    "This node was removed from the cluster",
		Affected: []Affected{{Text: "It cannot check the cluster, so there may be other problems."}},
		Remedies: []Remedy{
			ask,
			{Case: "The node is no longer needed", Advice: "Stop it, and take it out of your clients' and load balancers' settings."},
			{Case: "It should rejoin", Advice: "Stop it, and start it with an empty data directory and --join."},
		},
	}
}

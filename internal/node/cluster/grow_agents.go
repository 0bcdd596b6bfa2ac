package cluster

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// agentsNotBack lists the agents inside the nodes that are not serving after a growth. It quotes no error, because the
// findings do that, redacted for their reader.
func agentsNotBack(nodes []wire.Vitals) (list []wire.GrowthChange) {
	for i := range nodes {
		n := &nodes[i]
		var services []string
		for _, a := range n.AgentsDown {
			services = append(services, a.Service)
		}
		slices.Sort(services)
		switch {
		case !n.Responded:
			list = append(list, wire.GrowthChange{
				Kind: "node_down", Message: "Node " + n.Name + " does not respond, so any agent inside it may be down.",
			})
		case len(services) > 0:
			list = append(list, wire.GrowthChange{
				Kind: "agent_down", Message: "Agents inside node " + n.Name + " have not started.", Services: slices.Compact(services),
			})
		}
	}
	return list
}

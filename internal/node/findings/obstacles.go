package findings

import (
	"cmp"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// nodesCannotCall reports the voters whose calls to some services would fail, with one finding for each voter.
func (s *Snapshot) nodesCannotCall() (all []Finding) {
	// A former leader of shard 0 keeps its results for a moment, so the first report is enough.
	at := slices.IndexFunc(s.Vitals, func(v wire.Vitals) bool { return len(v.Obstacles) > 0 })
	if at < 0 {
		return nil
	}
	for _, m := range s.Cluster.Members {
		own := slices.DeleteFunc(slices.Clone(s.Vitals[at].Obstacles), func(o wire.Obstacle) bool { return o.Member != m.ID })
		if len(own) > 0 && m.State != wire.MemberDown {
			all = append(all, s.nodeCannotCall(&m, own))
		}
	}
	return all
}

func (s *Snapshot) nodeCannotCall(m *wire.Member, obstacles []wire.Obstacle) Finding {
	node := s.nodeArgument(m.ID, m.Name)
	f := Finding{
		Kind: NodeCannotCall, Severity: Warning, Subject: node,
		NotAffected: "It leads no shard now, so no call fails yet.",
		Outlook:     "This clears within a minute of the repair. Other services may be affected too.",
	}
	var services []string
	for _, o := range obstacles {
		services = append(services, o.Services...)
		f.LastError, f.Since = cmp.Or(f.LastError, o.Error), cmp.Or(f.Since, o.Since)
		consequence, remedies := describeObstacle(&o, node)
		f.Affected, f.Remedies = append(f.Affected, Affected{Text: consequence}), append(f.Remedies, remedies...)
	}
	slices.Sort(services)
	services = slices.Compact(services)
	f.Cause = "Node " + node + " could not call " + joinNames(services) + " after a failover"
	switch {
	case s.leads(m.ID):
		f.Cause, f.NotAffected = "Node "+node+" leads, but cannot call "+joinNames(services), "No decision is lost."
	case obstacles[0].Standby:
		f.Severity, f.NotAffected = Notice, "It is drained or outside --leader-zones, so it leads only as a last resort."
	}
	f.Remedies = append(f.Remedies, Remedy{
		Case: "The registration is wrong or obsolete", Advice: "Correct it, or delete the service.",
		Command: "assent service get " + obstacles[0].Services[0], Action: ShowService, Target: obstacles[0].Services[0],
	})
	return f
}

func describeObstacle(o *wire.Obstacle, node string) (consequence string, remedies []Remedy) {
	services := joinNames(o.Services)
	switch o.Cause {
	case wire.LacksCredential:
		return "It lacks a credential for the actions of " + services + ".", []Remedy{{
			Case:   "The credential belongs to that host",
			Advice: "Restart " + node + " with " + o.Flag + ", in place of any other credential of that name.",
		}}
	case wire.NetworkForbidden:
		return "Its allowed networks exclude " + services + ".", []Remedy{{
			Case: "Nodes may call that address", Advice: "Restart " + node + " with " + o.Flag + " added, or a network that contains it.",
		}}
	case wire.OtherSigningKeys:
		return "It has none of the other nodes' signing keys, so calls to " + services + " fail if signatures are verified there.", []Remedy{{
			Case: "Its signing keys differ", Advice: "Give every node the same --signing-keys file. Only adding the flag needs a restart.",
		}}
	case wire.CallerRejected:
		return "Its signature or certificate is rejected by " + services + ", unlike another node's.", []Remedy{{
			Case: "The service rejects it",
			Advice: "Give " + node + " the same --signing-keys file as the other nodes, and a --participant-cert that the service accepts. " +
				"Check its clock too.",
		}}
	case wire.CannotConnect:
		return "It cannot connect to " + services + ", although another node can.", []Remedy{{
			Case: "Its network or settings differ",
			Advice: "Compare the --participant-ca, --participant-cert, --participant-proxy, --allow-network, firewall and DNS of " + node +
				" with those of the other nodes.",
		}}
	}
	return "Its calls to " + services + " would fail.", nil // a newer version has found another cause
}

package findings

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// callFailures are the kinds of findings that a leader's network can cause although the service is healthy.
var callFailures = []Kind{ServiceSilent, PreparesFailing, NotDelivered, MessageFailing, CheckFailing, InstanceFailing, SweepFailing}

// withImpairedNodes adds a finding for each impaired node. If the node leads, its finding replaces those about the
// services that it cannot reach.
func (s *Snapshot) withImpairedNodes(all []Finding) []Finding {
	for _, m := range s.Cluster.Members {
		impairment := s.vitalsOf(m.ID).Impairment
		if impairment == nil || m.State == wire.MemberDown {
			continue
		}
		f := s.nodeImpaired(&m, impairment)
		if s.leads(m.ID) && len(impairment.Services) > 0 {
			all = s.absorbCallFailures(&f, impairment.Services, all)
		}
		all = append(all, f)
	}
	return all
}

func (s *Snapshot) leads(member string) bool {
	return slices.ContainsFunc(s.Cluster.Shards, func(r wire.ShardReplicas) bool { return r.Leader == member })
}

// absorbCallFailures moves the consequences of failed calls to the services into a node's finding, and returns the
// other findings.
func (s *Snapshot) absorbCallFailures(node *Finding, services []string, all []Finding) (others []Finding) {
	for _, f := range all {
		if slices.Contains(callFailures, f.Kind) && slices.Contains(services, f.Subject) {
			node.Affected = append(node.Affected, f.Affected...)
			continue
		}
		if f.Kind == ServiceSilent && !respondsWithErrors(&s.service(f.Subject).Health) { // only a sample of the services is probed
			hint := Remedy{Case: "It is healthy", Advice: "Repair node " + node.Subject + ", which cannot connect to other services either."}
			f.Remedies = append([]Remedy{hint}, f.Remedies...)
		}
		others = append(others, f)
	}
	return others
}

func (s *Snapshot) nodeImpaired(m *wire.Member, impairment *wire.Impairment) Finding {
	node := s.nodeArgument(m.ID, m.Name)
	f := Finding{
		Kind: NodeImpaired, Severity: Warning, Subject: node, Since: impairment.Since,
		NotAffected: "Other nodes lead all shards. No decision is lost.",
		Outlook:     "This clears once connections succeed again. The node may lead again soon after that.",
	}
	if len(impairment.Services) > 0 {
		services := joinNames(impairment.Services)
		f.Cause = "Node " + node + " cannot connect to " + services + ", although another node can"
		f.Affected = append(f.Affected, Affected{Text: "On any shard that it leads, calls to " + services + " fail."})
		f.Remedies = append(f.Remedies,
			Remedy{Case: "Its network or settings differ", Advice: "Check its routes, firewall, DNS, proxy and CAs. Its log has the error."},
			Remedy{
				Case: "The service accepts only some nodes", Advice: "Register an address that every node may connect to.",
				Command: "assent service get " + impairment.Services[0], Action: ShowService, Target: impairment.Services[0],
			})
	}
	if impairment.Isolated {
		f.Cause = "Other nodes cannot connect to node " + node + ", although it is running"
		f.Affected = append(f.Affected, Affected{Text: "It receives neither forwarded requests nor the logs of other leaders."})
		f.Remedies = append(f.Remedies,
			showClusterRemedy("Its peer port is blocked", "Check its firewall, peer certificate and advertised address."))
	}
	if s.leads(m.ID) {
		f.Severity, f.NotAffected = Critical, "No decision is lost."
		f.Outlook = "It still leads, and hands over as soon as a better voter is available."
		f.Remedies = append(f.Remedies,
			showClusterRemedy("It keeps leading", "Look for voters that are down, drained, low on disk space or impaired too."))
	}
	return f
}

// onlyIsolatedNodesMissing reports whether the snapshot lacks only the vitals of nodes that cannot be called.
func (s *Snapshot) onlyIsolatedNodesMissing() bool {
	unexplained := func(m wire.Member) bool {
		v := s.vitalsOf(m.ID)
		isolated := v.Impairment != nil && v.Impairment.Isolated
		return m.State == wire.MemberUp && !v.Responded && !isolated
	}
	return slices.Equal(s.Missing, []string{"vitals"}) && !slices.ContainsFunc(s.Cluster.Members, unexplained)
}

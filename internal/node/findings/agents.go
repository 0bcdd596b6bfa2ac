package findings

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// agentStartAge is how long an agent inside a node may take to start and register.
const agentStartAge = 15 * time.Second

// agentsDown reports the agents inside nodes that are not serving, with one finding for each service.
func (s *Snapshot) agentsDown() (all []Finding) {
	nodes, longest := map[string][]string{}, map[string]wire.AgentDown{}
	for i := range s.Vitals {
		for _, a := range s.Vitals[i].AgentsDown {
			if s.At.Sub(a.Since) < agentStartAge {
				continue
			}
			nodes[a.Service] = append(nodes[a.Service], s.Vitals[i].Name)
			if other, known := longest[a.Service]; !known || a.Since.Before(other.Since) {
				longest[a.Service] = a
			}
		}
	}
	for _, service := range slices.Sorted(maps.Keys(longest)) {
		a, names := longest[service], slices.Compact(nodes[service])
		where := plural(len(names), "node ", "nodes ") + joinNames(names)
		all = append(all, Finding{
			Kind: AgentDown, Severity: Warning, Subject: service, Since: a.Since, Said: cmp.Or(a.Error, "it has not registered yet"),
			Cause: "The agent of " + service + " in " + where + " has been unable to start for " + s.age(a.Since),
			Affected: []Affected{
				{Text: "Unless " + service + " has another agent, transactions cannot use it, and its prepared branches stay locked."},
			},
			NotAffected: "The coordinator, and other services.",
			Outlook:     "The node keeps retrying.",
			Ways: []Way{
				{Case: "Its database or operations file is the cause", Advice: "Fix that. No restart is needed. The node's log has the details."},
				{Case: "Its settings are wrong", Advice: "Correct the configuration file, and restart " + where + "."},
			},
		})
	}
	return all
}

package findings

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// agentStartAge is how long an agent inside a node may take to start and register. Until then, a failed attempt is
// only a notice, which health checks ignore.
const agentStartAge = 15 * time.Second

// agentsDown reports the agents inside nodes that are not serving, with one finding for each service.
func (s *Snapshot) agentsDown() (all []Finding) {
	nodes, longest := map[string][]string{}, map[string]wire.AgentDown{}
	for i := range s.Vitals {
		for _, a := range s.Vitals[i].AgentsDown {
			if a.Error == "" && s.At.Sub(a.Since) < agentStartAge {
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
		f := Finding{
			Kind: AgentDown, Severity: Warning, Subject: service, Since: a.Since, LastError: cmp.Or(a.Error, "it has not registered yet"),
			Cause: "The agent of " + service + " in " + where + " has been unable to start for " + s.age(a.Since),
			Affected: []Affected{
				{Text: "Unless " + service + " has another agent, transactions cannot use it, and its prepared branches stay locked."},
			},
			NotAffected: "The coordinator, and other services.",
			Outlook:     "The node keeps retrying.",
			Remedies: []Remedy{
				{Case: "Its database or operations file is the cause", Advice: "Fix that. No restart is needed. The node's log has the details."},
				{Case: "Its settings are wrong", Advice: "Correct the configuration file, and restart " + where + "."},
			},
		}
		if s.At.Sub(a.Since) < agentStartAge {
			f.Severity = Notice
		}
		problem := wire.ParseServerProblem(a.Error)
		if r, known := serverRemedies[problem]; known {
			f.Remedies = slices.Insert(f.Remedies, 0, Remedy{Case: r.when, Advice: r.advice})
		} else if problem == wire.OtherCoordinator {
			f.Remedies = otherCoordinatorRemedies(where)
		}
		all = append(all, f)
	}
	return all
}

// allAgentsStarted reports whether this is a cluster in which no node is about to add an agent of the service.
func (s *Snapshot) allAgentsStarted(service string) bool {
	isStarting := func(a wire.AgentDown) bool { return a.Service == service }
	return len(s.Vitals) > 1 &&
		!slices.ContainsFunc(s.Vitals, func(node wire.Vitals) bool {
			return !node.Responded || slices.ContainsFunc(node.AgentsDown, isStarting)
		})
}

// agentNodes returns the nodes that are configured with an agent of the service, and those that no longer are.
func (s *Snapshot) agentNodes(service string) (running, missing []string) {
	for i := range s.Vitals {
		for _, a := range s.Vitals[i].RedundantAgents {
			switch {
			case a.Service != service:
			case a.Missing:
				missing = append(missing, s.Vitals[i].Name)
			default:
				running = append(running, s.Vitals[i].Name)
			}
		}
	}
	return running, missing
}

// agentAlone reports a service whose only instance is inside one node of a cluster. That is a warning only if other
// nodes used to run the agent.
func (s *Snapshot) agentAlone(v *wire.Service) []Finding {
	running, missing := s.agentNodes(v.Name)
	if len(v.Instances) != 1 || len(running) != 1 || !s.allAgentsStarted(v.Name) {
		return nil
	}
	node := "node " + running[0]
	f := Finding{
		Kind: AgentDown, Severity: Notice, Subject: v.Name,
		Cause:       "The only agent of " + v.Name + " is in " + node,
		Affected:    []Affected{{Text: "If " + node + " stops, transactions cannot use " + v.Name + "."}},
		NotAffected: "Transactions complete while that node runs.",
		Outlook:     "This clears when a second instance registers.",
		Remedies:    []Remedy{{Case: "The service must outlast that node", Advice: "List the agent in the --config file of another node."}},
	}
	// An agent that moves out of a node gets the time to start in its own process.
	justStarted := func(n wire.Vitals) bool {
		return slices.Contains(missing, n.Name) && s.At.Sub(n.Started) < restartGrace
	}
	if len(missing) > 0 && !slices.ContainsFunc(s.Vitals, justStarted) {
		others := plural(len(missing), "node ", "nodes ") + joinNames(missing)
		f.Severity = Warning
		f.Cause += ", since " + others + " restarted without one"
		f.Remedies = []Remedy{
			{Case: "That was a mistake", Advice: "Restart " + others + " with the --config file that lists the agent."},
			{
				Case:   "One agent is enough",
				Advice: "On " + others + ", delete " + wire.AgentMarkers + "/" + v.Name + " from the data directory. No restart is needed.",
			},
		}
	}
	return []Finding{f}
}

// otherCoordinatorRemedies is for an agent whose database is bound to another coordinator. Rebinding comes last, because
// it gives up that coordinator's decisions.
func otherCoordinatorRemedies(where string) []Remedy {
	return []Remedy{
		{
			Case:   "The node was started with a wrong or empty --data",
			Advice: "Restart " + where + " with the original data directory, or restore a backup.",
		},
		{Case: "The agent's settings name the wrong database or coordinator", Advice: "Correct them, and restart " + where + "."},
		{
			Case:    "The coordinator's data is permanently lost",
			Advice:  "Rebind the database. No restart is needed.",
			Command: "assent agent rebind --help",
		},
	}
}

// mayHaveAgent reports whether advice about agents can apply to a service. An agent registers the identity of its data
// or the name of its broker, so a service with neither has no agent.
func mayHaveAgent(v *wire.Service) bool { return v.Identity != "" || v.Broker != "" }

// lacksAgent reports whether the named service is registered, and cannot have an agent.
func (s *Snapshot) lacksAgent(service string) bool {
	for i := range s.Services {
		if v := &s.Services[i]; v.Name == service {
			return !mayHaveAgent(v)
		}
	}
	return false
}

// inNodeRemedies is for a service that may have lost its agent because a node was restarted without its configuration.
// A registration does not say where its agent runs, but one inside a node listens on loopback by default.
func inNodeRemedies(v *wire.Service) []Remedy {
	onLoopback := func(instance wire.Instance) bool { return strings.Contains(instance.Address, "://127.0.0.1:") }
	if !mayHaveAgent(v) || !slices.ContainsFunc(v.Instances, onLoopback) {
		return nil
	}
	return []Remedy{restartWithConfig}
}

var restartWithConfig = Remedy{
	Case: "Its agent ran inside a node", Advice: "Restart that node with the --config file that lists the agent.",
}

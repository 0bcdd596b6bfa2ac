package queue

import (
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file notices when an agent inside this node becomes the last instance of its service. No probe can show that,
// because an agent that shuts down removes its registration.

func (q *Queue) inProcess(url string) bool { return q.cfg.InProcess != nil && q.cfg.InProcess(url) }

// insideOf returns the name of the service's instance in this process, or "".
func (q *Queue) insideOf(e *rm.Endpoint) string {
	for i := range e.Instances {
		in := &e.Instances[i]
		inside := q.inProcess(in.CommitURL)
		for _, action := range in.Actions { // order does not matter: any will do
			inside = inside || q.inProcess(action.DoURL)
		}
		if inside {
			return in.Name
		}
	}
	return ""
}

// noteInside records a service's new registration. instance is the result of insideOf. q.mu must be held.
func (q *Queue) noteInside(service, instance string, e *rm.Endpoint) {
	switch agent, known := q.redundant[service]; {
	case instance == "":
		delete(q.redundant, service)
	case len(e.Instances) > 1:
		q.redundant[service] = wire.RedundantAgent{Service: service, Instance: instance}
	case known && agent.AloneSince.IsZero():
		agent.AloneSince = time.Now()
		q.redundant[service] = agent
	}
}

// RedundantAgents returns the agents inside this node whose services have had other instances, sorted by service.
func (q *Queue) RedundantAgents() (agents []wire.RedundantAgent) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, service := range slices.Sorted(maps.Keys(q.redundant)) {
		agents = append(agents, q.redundant[service])
	}
	return agents
}

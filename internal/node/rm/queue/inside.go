package queue

import "github.com/assent-tx/assent/internal/protocol/wire"

func (q *Queue) inProcess(url string) bool { return q.cfg.InProcess != nil && q.cfg.InProcess(url) }

// RedundantAgents returns the agents that this process runs or used to run.
func (q *Queue) RedundantAgents() []wire.RedundantAgent {
	for _, t := range q.transports {
		if host, ok := t.(interface{ Agents() []wire.RedundantAgent }); ok {
			return host.Agents()
		}
	}
	return nil
}

package redis

import (
	"github.com/prometheus/client_golang/prometheus"
	goredis "github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/agent"
)

type metrics struct {
	common        *agent.Metrics
	failedCommits prometheus.Counter
}

func newMetrics(common *agent.Metrics) *metrics {
	common.Votes("no_payload", "no_expectation", "no_bound", "no_type", "no_reserved", "no_permission", "no_limit")
	return &metrics{common: common, failedCommits: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "assent_agent_failed_commits_total",
		Help: "Commits that applied nothing because a reserved key was changed or a record was evicted. An operator must investigate.",
	})}
}

// register registers the Redis-specific metrics and those of the connection pool. Agents of different kinds can
// share a registry, which requires metrics of the same name to have the same help.
func (m *metrics) register(r prometheus.Registerer, client *goredis.Client) error {
	pool := func(name, help string, value func(*goredis.PoolStats) float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "assent_agent_connections_" + name, Help: help}, func() float64 {
			return value(client.PoolStats())
		})
	}
	for _, c := range []prometheus.Collector{
		m.failedCommits,
		pool("in_use", "Connections to the database in use.", func(s *goredis.PoolStats) float64 {
			return max(float64(s.TotalConns)-float64(s.IdleConns), 0)
		}),
		pool("open", "Connections to the database.", func(s *goredis.PoolStats) float64 { return float64(s.TotalConns) }),
		pool("waits", "Waits for a free connection since the start.", func(s *goredis.PoolStats) float64 { return float64(s.WaitCount) }),
	} {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// voted counts a vote. class is empty if the vote was only repeated.
func (m *metrics) voted(vote, class string) {
	switch {
	case class == "":
	case vote == "no":
		m.common.Voted("no_" + class)
	default:
		m.common.Voted(vote)
	}
}

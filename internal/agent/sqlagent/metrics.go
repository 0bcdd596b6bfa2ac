package sqlagent

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/participant"
)

// Metrics extends the metrics of all agents with those of an SQL database.
type Metrics struct{ *agent.Metrics }

// NewMetrics initializes the counter of each class of no vote.
func NewMetrics(common *agent.Metrics) Metrics {
	for _, class := range []Class{ClassPayload, ClassStatement, ClassExpectation, ClassResult, ClassLockTimeout, ClassStatementTimeout} {
		common.Votes("no_" + string(class))
	}
	return Metrics{common}
}

// CountVote counts the outcome of a Preparer's work. retried says that the SDK runs the work again after err.
func (m Metrics) CountVote(err error, retried bool) {
	var no *voteError
	switch {
	case err == nil:
		m.Voted("yes")
	case errors.Is(err, participant.ReadOnly):
		m.Voted("read_only")
	case errors.As(err, &no):
		m.Voted("no_" + string(no.class))
	case retried:
		m.Voted("retried")
	}
}

// PoolStats describes a connection pool.
type PoolStats struct{ InUse, Open, Waits int64 }

// Register registers the gauges of a connection pool, and the database's own collectors.
func Register(r prometheus.Registerer, stats func() PoolStats, own ...prometheus.Collector) error {
	gauge := func(name, help string, value func() int64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "assent_agent_connections_" + name, Help: help},
			func() float64 { return float64(value()) })
	}
	for _, c := range append([]prometheus.Collector{
		gauge("in_use", "Connections to the database in use.", func() int64 { return stats().InUse }),
		gauge("open", "Connections to the database.", func() int64 { return stats().Open }),
		gauge("waits", "Waits for a free connection since the start.", func() int64 { return stats().Waits }),
	}, own...) {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

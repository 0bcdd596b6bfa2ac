package postgres

import (
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

type metrics struct {
	sqlagent.Metrics
	fast, slow prometheus.Counter
}

func newMetrics(all *agent.Metrics) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "assent_agent_" + name + "_total", Help: help})
	}
	return &metrics{
		Metrics: sqlagent.NewMetrics(all),
		fast:    counter("one_trip", "Branches prepared in one round trip to the database."),
		slow: counter("one_trip_failed",
			"Branches that fell back from one round trip to step-by-step execution: refusals, conflicts, duplicates."),
	}
}

// register registers the PostgreSQL-specific metrics and those of the connection pool.
func (m *metrics) register(r prometheus.Registerer, conns *pgxpool.Pool, catalog *sqlagent.Catalog) error {
	return sqlagent.Register(r, func() sqlagent.PoolStats {
		s := conns.Stat()
		return sqlagent.PoolStats{InUse: int64(s.AcquiredConns()), Open: int64(s.TotalConns()), Waits: s.EmptyAcquireCount()}
	}, append(catalog.Collectors(), m.fast, m.slow)...)
}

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

	batches                                            *prometheus.CounterVec
	batchesWithBegin, batchesWithPrepare, batchesAlone prometheus.Counter
}

func newMetrics(all *agent.Metrics) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "assent_agent_" + name + "_total", Help: help})
	}
	batches := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "assent_agent_statement_batches_total",
		Help: "Batches of a branch's statements outside the one-trip path, by what has shared their round trip: begin, prepare or nothing.",
	}, []string{"with"})
	return &metrics{
		batches: batches, batchesWithBegin: batches.WithLabelValues("begin"), batchesWithPrepare: batches.WithLabelValues("prepare"),
		batchesAlone: batches.WithLabelValues("nothing"),

		Metrics: sqlagent.NewMetrics(all),
		fast:    counter("one_trip", "Branches prepared in one round trip to the database."),
		slow: counter("one_trip_failed",
			"Branches that fell back from one round trip to several: refusals, conflicts, duplicates."),
	}
}

func (m *metrics) countBatch(withBegin bool) {
	if withBegin {
		m.batchesWithBegin.Inc()
	} else {
		m.batchesAlone.Inc()
	}
}

// register registers the PostgreSQL-specific metrics and those of the connection pool.
func (m *metrics) register(r prometheus.Registerer, conns *pgxpool.Pool, catalog *sqlagent.Catalog) error {
	return sqlagent.Register(r, func() sqlagent.PoolStats {
		s := conns.Stat()
		return sqlagent.PoolStats{InUse: int64(s.AcquiredConns()), Open: int64(s.TotalConns()), Waits: s.EmptyAcquireCount()}
	}, append(catalog.Collectors(), m.fast, m.slow, m.batches)...)
}

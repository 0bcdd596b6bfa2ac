package agent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/participant"
)

// Metrics holds the metrics that are common to all agents.
type Metrics struct {
	votes, executes                       *prometheus.CounterVec
	prepared, oldest                      prometheus.Gauge
	sweeps, sweepErrors, orphans, hazards prometheus.Counter
}

func newMetrics() *Metrics {
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: "assent_agent_" + name, Help: help})
	}
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "assent_agent_" + name + "_total", Help: help})
	}
	m := &Metrics{
		votes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "assent_agent_votes_total",
			Help: "Outcomes of prepare work: yes, read_only, no_ followed by its class, or retried.",
		}, []string{"vote"}),
		executes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "assent_agent_executes_total",
			Help: "Responses to calls that execute before prepare: executed, the reason for a refusal, or error.",
		}, []string{"answer"}),
		prepared:    gauge("prepared", "Branches that are prepared in the database, at the last sweep."),
		oldest:      gauge("prepared_oldest_seconds", "Age of the oldest prepared branch, at the last sweep."),
		sweeps:      counter("sweeps", "Sweeps for orphaned branches."),
		sweepErrors: counter("sweep_errors", "Sweeps for orphaned branches that failed."),
		orphans:     counter("orphans", "Prepared branches rolled back because their transaction had aborted."),
		hazards: counter("hazards",
			"Times a sweep found a prepared branch of a committed or expired transaction, or without a record. An operator must investigate."),
	}
	m.Votes("yes", "read_only", "retried")
	for _, response := range []string{
		"executed", "error", participant.ReasonExecutionLost, participant.ReasonExecutionRefused, participant.ReasonExecutionConflict,
		participant.ReasonExecutionMismatch, participant.ReasonExecutionLimit, participant.ReasonBranchEnded,
	} {
		m.executes.WithLabelValues(response)
	}
	return m
}

// branchCollectors returns the metrics of a backend that has prepared branches.
func (m *Metrics) branchCollectors(db Backend) []prometheus.Collector {
	all := []prometheus.Collector{m.votes, m.executes, m.prepared, m.oldest, m.sweeps, m.sweepErrors, m.orphans, m.hazards}
	if opens, ok := db.(interface{ OpenBranches() int }); ok {
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "assent_agent_open_branches", Help: "Branches whose local transaction is open between calls; each has a connection.",
		}, func() float64 { return float64(opens.OpenBranches()) }))
	}
	return all
}

func cleanupGauge(backend Backend) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_agent_cleanup_failing_seconds", Help: "How long deleting old records has been failing; 0 if it succeeds.",
	}, func() float64 { return float64(cleanup.Of(backend).AgeMs) / 1000 })
}

// Votes initializes the counters of the given kinds of vote to 0. Otherwise the first vote of each kind would
// not show up as an increase.
func (m *Metrics) Votes(kinds ...string) {
	for _, kind := range kinds {
		m.votes.WithLabelValues(kind)
	}
}

// Voted counts the outcome of a prepare: yes, read_only, no_ followed by a class, or retried.
func (m *Metrics) Voted(kind string) { m.votes.WithLabelValues(kind).Inc() }

// Executed counts the response to an execute call, which runs an operation before the prepare.
func (m *Metrics) Executed(x *participant.Execution, err error) {
	switch {
	case err != nil:
		m.executes.WithLabelValues("error").Inc()
	case x.Executed:
		m.executes.WithLabelValues("executed").Inc()
	default:
		m.executes.WithLabelValues(x.Reason).Inc()
	}
}

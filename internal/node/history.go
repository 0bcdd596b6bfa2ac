package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// newHistory returns the node's archive, or nil if it keeps none.
func (m *Node) newHistory(shards uint32) *history.Store {
	c := m.cfg.History
	if c.MaxAge <= 0 {
		return nil
	}
	c.Data, c.Shards, c.Refills, c.Logger = m.cfg.Data, shards, m.Port != nil, m.cfg.Logger
	c.MinFree, c.OpenFiles = m.cfg.Log.MinFreeBytes, m.files.history
	return history.New(c)
}

// startHistory starts the archive, unless it is off or has been started.
func (m *Node) startHistory(cluster string, incarnation uint64) {
	if m.history != nil {
		m.history.Start(cluster, incarnation)
	}
}

var (
	descHistoryBytes   = prometheus.NewDesc("assent_history_bytes", "Disk space used by this node's history.", nil, nil)
	descHistoryRecords = prometheus.NewDesc("assent_history_records", "Transactions in this node's history.", nil, nil)
	descHistoryStored  = prometheus.NewDesc("assent_history_stored_total",
		"Records added to the history, from this node's log or from a peer.", []string{"source"}, nil)
	descHistoryDropped = prometheus.NewDesc("assent_history_dropped_total", "Records of this node's log that could not be archived.", nil, nil)
	descHistoryDamaged = prometheus.NewDesc("assent_history_damaged_files_total",
		"Files of the history that were found damaged or missing.", nil, nil)
	descKeysKept = prometheus.NewDesc("assent_idempotency_window_seconds",
		"How far back this node knows idempotency keys, up to the longer of --history and the period; absent unless keys are in use.",
		nil, nil)
	descKeys = prometheus.NewDesc("assent_idempotency_keys",
		"Idempotency keys: expected in one period at the recent rate, and the capacity of this node.", []string{"kind"}, nil)
	descKeysMinFree = prometheus.NewDesc("assent_idempotency_min_free_bytes",
		"Free disk space below which this node has no room for new idempotency keys; absent unless keys are in use.", nil, nil)

	historyDescs = []*prometheus.Desc{
		descHistoryBytes, descHistoryRecords, descHistoryStored, descHistoryDropped, descHistoryDamaged, descKeysKept, descKeys, descKeysMinFree,
	}
)

// collectKeys also reports for a node without a history.
func collectKeys(ch chan<- prometheus.Metric, a *wire.Archive) {
	if a == nil || !a.KeysInUse {
		return
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(descKeysKept, min(max(time.Since(a.KeysKnownSince), 0), max(a.MaxAge, a.Keys.Period)).Seconds())
	gauge(descKeys, float64(a.Keys.Expected), "expected")
	gauge(descKeys, float64(a.Keys.Capacity), "capacity")
	gauge(descKeysMinFree, float64(a.Keys.MinFree))
}

func collectHistory(ch chan<- prometheus.Metric, a *wire.Archive, counts history.Counts) {
	send := func(d *prometheus.Desc, kind prometheus.ValueType, v uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, kind, float64(v), labels...)
	}
	send(descHistoryBytes, prometheus.GaugeValue, a.Bytes)
	send(descHistoryRecords, prometheus.GaugeValue, a.Records)
	send(descHistoryStored, prometheus.CounterValue, counts.Written, "log")
	send(descHistoryStored, prometheus.CounterValue, counts.Fetched, "peer")
	send(descHistoryDropped, prometheus.CounterValue, counts.Dropped)
	send(descHistoryDamaged, prometheus.CounterValue, counts.Damaged)
}

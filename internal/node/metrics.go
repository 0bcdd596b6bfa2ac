package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// collector exports the node-wide gauges. It never waits for a shard or another node.
type collector struct{ m *Node }

var (
	descShards     = prometheus.NewDesc("assent_shards", "Number of shards in the cluster.", nil, nil)
	descLeaderless = prometheus.NewDesc("assent_shards_without_leader", "Shards with no leader known to this node.", nil, nil)
	descDisputed   = prometheus.NewDesc("assent_shards_disputed",
		"Shards that this node leads, and whose voters have different states without a majority.", nil, nil)
	descVoterLag = prometheus.NewDesc("assent_voter_lag_seconds",
		"How far a lagging voter is behind, in its worst shard; else 0.", []string{"node"}, nil)
	descBackup = prometheus.NewDesc("assent_backup_timestamp_seconds",
		"Unix time of the cluster's latest fully downloaded backup; 0 if there is none.", nil, nil)
	descUnprotected = prometheus.NewDesc("assent_unprotected",
		"1 if other machines can use this node without TLS or without authentication.", nil, nil)
	descDiskSize    = prometheus.NewDesc("assent_disk_size_bytes", "Size of the data directory's disk.", nil, nil)
	descDiskFree    = prometheus.NewDesc("assent_disk_free_bytes", "Free space on the data directory's disk.", nil, nil)
	descDiskMinFree = prometheus.NewDesc("assent_disk_min_free_bytes",
		"Free space below which new transactions are rejected (--min-free-space).", nil, nil)
	descDirectoryGone = prometheus.NewDesc("assent_data_directory_gone",
		"1 if this node has stopped its replicas because its data directory was deleted, moved or replaced.", nil, nil)
	descQueueLimit = prometheus.NewDesc("assent_lock_queue_limit",
		"Maximum number of transactions that may wait for one key (--max-key-waiters).", nil, nil)
)

// countBatches exports the counters of batched calls to participants.
func countBatches(registry *prometheus.Registry, calls *remote.Transport) {
	counter := func(name, help string, value func() float64) {
		registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, value))
	}
	counter("assent_call_batches_total", "Requests to participants that carried several calls.",
		func() float64 { return float64(calls.BatchStats().Batches) })
	counter("assent_batched_calls_total", "Calls to participants that were sent in batches.",
		func() float64 { return float64(calls.BatchStats().Calls) })
	counter("assent_call_batch_failures_total", "Batches and probes for batching that failed; calls are then sent one by one.",
		func() float64 { return float64(calls.BatchStats().Failures) })
}

// Describe implements prometheus.Collector.
func (collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descShards, descLeaderless, descDisputed, descBackup, descUnprotected,
		descDiskSize, descDiskFree, descDiskMinFree, descDirectoryGone, descQueueLimit,
	} {
		ch <- d
	}
	describeMemory(ch)
	describeClock(ch)
	for _, d := range historyDescs {
		ch <- d
	}
	ch <- descVoterLag
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	var unprotected, leaderless, gone, disputed float64
	if p := c.m.cfg.Protection; p == wire.ProtectionNone || p == wire.ProtectionUpgrading {
		unprotected = 1
	}
	gauge(descUnprotected, unprotected)
	v, err := c.m.OwnVitals()
	if err != nil {
		return // the node has not started
	}
	for _, s := range c.m.Health().Shards {
		if s.Leader == "" {
			leaderless++
		}
	}
	if v.DirectoryGone {
		gone = 1
	}
	gauge(descDirectoryGone, gone)
	gauge(descShards, float64(c.m.Shards()))
	gauge(descLeaderless, leaderless)
	gauge(descBackup, float64(max(v.Backup.UnixMilli(), 0))/1000)
	gauge(descQueueLimit, float64(v.MaxKeyWaiters))
	for _, s := range v.Shards {
		if s.Disputed {
			disputed++
		}
	}
	gauge(descDisputed, disputed)
	for name, lag := range c.m.VoterLags() { // order does not matter: the registry sorts the series
		gauge(descVoterLag, lag.Seconds(), name)
	}
	collectMemory(ch, v.Memory)
	collectClock(ch, &v)
	collectKeys(ch, v.History)
	if c.m.history != nil {
		collectHistory(ch, v.History, c.m.history.Counts())
	}
	if v.Disk.Size > 0 {
		gauge(descDiskSize, float64(v.Disk.Size))
		gauge(descDiskFree, float64(v.Disk.Free))
		gauge(descDiskMinFree, float64(v.Disk.MinFree))
	}
}

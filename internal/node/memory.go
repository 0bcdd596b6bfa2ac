package node

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/node/server"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file divides a node's memory among its components. What remains is headroom for the garbage collector.

const (
	// baseMemory is set aside for what does not grow with the limit: code, caches and the history's indexes.
	baseMemory = 128 << 20
	// minBudget lets a node work even if its limit is too low to be kept.
	minBudget = 16 << 20
	// The filters of idempotency keys may take this fraction of the budget, beyond their part of baseMemory.
	filterShare = 4
)

// divideMemory derives the limits that are not set from MemoryBytes. It raises none above its default.
func (c *Config) divideMemory() {
	limit := c.MemoryBytes
	if limit == 0 {
		return
	}
	c.Cluster.MemoryLimitBytes = limit
	c.Cluster.MemoryBudgetBytes = max((limit-baseMemory)/2, minBudget)
	c.History.MemoryBudgetBytes = c.Cluster.MemoryBudgetBytes
	c.History.MaxFilterBytes = history.BaseFilterBytes + c.Cluster.MemoryBudgetBytes/filterShare

	// The log has two memtables, and up to five while its disk is behind.
	memTable := min(max(limit/32, 4<<20), 64<<20)
	c.Log.MemTableBytes = cmp.Or(c.Log.MemTableBytes, uint64(memTable))

	// A leader loads a whole batch for a follower that is behind, and each entry may hold a request of a MiB.
	batchEntries := min(max(limit/(16<<20), 32), 256)
	c.Log.MaxBatchEntries = cmp.Or(c.Log.MaxBatchEntries, int(batchEntries))

	// A body is copied several times on its way into the log.
	api := &c.API.Limits
	bodies := min(max(limit/16, 2*int64(api.MaxRequestBytes)), server.DefaultLimits().MaxRequestBytesInFlight)
	api.MaxRequestBytesInFlight = cmp.Or(api.MaxRequestBytesInFlight, bodies)
}

// resultBytes returns how much each shard may cache of the results of ended transactions.
func (c *Config) resultBytes(shards uint32) int {
	configured := c.Node.Shard.MaxResultBytes
	if c.MemoryBytes == 0 {
		return configured
	}
	return int(min(int64(configured), c.MemoryBytes/16/int64(shards)))
}

var (
	descMemoryLimit  = prometheus.NewDesc("assent_memory_limit_bytes", "Memory that the process may use (--memory-limit).", nil, nil)
	descMemoryBudget = prometheus.NewDesc("assent_memory_budget_bytes", "The part of the memory limit that transactions may use.", nil, nil)
	descMemoryUsed   = prometheus.NewDesc("assent_memory_used_bytes",
		"Estimated use of the memory budget by all replicas on this node.", []string{"kind"}, nil)
)

func describeMemory(ch chan<- *prometheus.Desc) {
	ch <- descMemoryLimit
	ch <- descMemoryBudget
	ch <- descMemoryUsed
}

func collectMemory(ch chan<- prometheus.Metric, m wire.Memory) {
	gauge := func(d *prometheus.Desc, bytes int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(bytes), labels...)
	}
	gauge(descMemoryUsed, m.Use.Open, "open")
	gauge(descMemoryUsed, m.Use.Outbox, "outbox")
	gauge(descMemoryUsed, m.Use.Retained, "retained")
	if m.Budget > 0 {
		gauge(descMemoryLimit, m.Limit)
		gauge(descMemoryBudget, m.Budget)
	}
}

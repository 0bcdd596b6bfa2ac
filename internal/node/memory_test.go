package node

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
)

func TestBudgetAndBuffersFitTheMemoryLimit(t *testing.T) {
	const shards = 64
	for _, limit := range []int64{256 << 20, 1 << 30, 64 << 30} {
		c := Config{MemoryBytes: limit}
		c.Node.Shard = shard.DefaultConfig()
		c.divideMemory()
		var sum int64
		for name, bytes := range map[string]int64{
			"budget":    c.Cluster.MemoryBudgetBytes,
			"memtables": 2 * int64(c.Log.MemTableBytes),
			"batch":     int64(c.Log.MaxBatchEntries) << 20,
			"bodies":    c.API.Limits.MaxRequestBytesInFlight,
			"results":   shards * int64(c.resultBytes(shards)),
		} {
			if bytes <= 0 {
				t.Errorf("limit %d: %s is not limited", limit, name)
			}
			sum += bytes
		}
		if sum > limit/4*3 {
			t.Errorf("limit %d: the parts add up to %d", limit, sum)
		}
	}
}

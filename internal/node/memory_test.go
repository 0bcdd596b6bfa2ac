package node

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestBudgetAndBuffersFitTheMemoryLimit(t *testing.T) {
	const shards = 64
	for _, limit := range []int64{256 << 20, 1 << 30, 64 << 30} {
		c := Config{MemoryBytes: limit}
		c.Node.Shard = shard.DefaultConfig()
		c.divideMemory()
		if c.History.MemoryBudgetBytes != c.Cluster.MemoryBudgetBytes {
			t.Errorf("limit %d: the history assumes a budget of %d", limit, c.History.MemoryBudgetBytes)
		}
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

// The guide's memory limits must keep a day of keys below the warning, which comes at half of the capacity.
func TestGuideRecommendsEnoughMemoryForKeys(t *testing.T) {
	guide := testkit.Value(os.ReadFile("../../docs/guides/idempotency.md"))(t)
	rows := regexp.MustCompile(`(?m)^\| ([\d,]+) \|.*\| (\d+) ([MG])iB \|$`).FindAllStringSubmatch(string(guide), -1)
	if len(rows) == 0 {
		t.Fatal("the guide has no table of memory limits")
	}
	for _, row := range rows {
		perSecond := testkit.Must(strconv.ParseUint(strings.ReplaceAll(row[1], ",", ""), 10, 64))
		c := Config{MemoryBytes: testkit.Must(strconv.ParseInt(row[2], 10, 64)) << map[string]int{"M": 20, "G": 30}[row[3]]}
		c.divideMemory()
		c.History.Data, c.History.Shards, c.History.MaxAge = t.TempDir(), 1, time.Hour
		c.History.FreeSpace = func() (uint64, error) { return 1 << 50, nil }
		store := history.New(c.History)
		store.Start("cluster", 1)
		if capacity := store.Status().Keys.Capacity; 2*perSecond*24*3600 > capacity {
			t.Errorf("%s: the capacity is only %d keys", row[0], capacity)
		}
		store.Close()
	}
}

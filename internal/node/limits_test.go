package node

import (
	"math"
	"testing"
)

func TestNodeAppliesTheLimitsThatItDerives(t *testing.T) {
	m := newAgencyWith(t, func(c *Config) {
		c.MemoryBytes = 256 << 20
		c.API.Limits.MaxConnections = math.MaxInt
		c.History.MaxAge = 0
	}).m
	if got := m.cfg.API.Limits.MaxConnections; got != m.files.clients {
		t.Errorf("%d connections, but the file limit allows %d", got, m.files.clients)
	}
	if got := m.nodeConfig(2).Shard.MaxResultBytes; got != 8<<20 {
		t.Errorf("each of two shards caches %d bytes of results, want 8 MiB", got)
	}
	if m.Driver.History() != nil {
		t.Error("the node keeps a history whose maximum age is 0")
	}
}

func TestRequestBodiesGetASixteenthOfTheMemoryUpToALimit(t *testing.T) {
	for memory, want := range map[int64]int64{1 << 30: 64 << 20, 64 << 30: 256 << 20} {
		c := Config{MemoryBytes: memory}
		c.divideMemory()
		if got := c.API.Limits.MaxRequestBytesInFlight; got != want {
			t.Errorf("of %d bytes: got %d, want %d", memory, got, want)
		}
	}
}

package findings

import (
	"context"
	"sync"
	"time"
)

const (
	keptFor  = time.Second
	patience = 2 * time.Second // a shard without a leader would keep a list waiting for ever
)

// Cache takes at most one snapshot a second, however many ask, and none while nobody does.
type Cache struct {
	source Source

	mu     sync.Mutex // held while a snapshot is taken
	latest *Snapshot
}

// NewCache makes a Cache. The source is asked without a caller, so it must not be one that checks logins.
func NewCache(source Source) *Cache { return &Cache{source: source} }

// Get returns a current snapshot. It has no context: who leaves must not spoil what others wait for.
func (c *Cache) Get() *Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil || time.Since(c.latest.At) >= keptFor {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		c.latest = take(ctx, c.source)
	}
	return c.latest
}

// Expire has the next Get take a snapshot, so that an operator sees the effect of an action.
func (c *Cache) Expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = nil
}

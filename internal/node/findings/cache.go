package findings

import (
	"context"
	"sync"
	"time"
)

const (
	snapshotTTL     = time.Second
	snapshotTimeout = 2 * time.Second // bounds a snapshot; a shard without a leader would block a list forever
)

// Cache shares snapshots among callers. It takes them only on demand and, unless Expire is called, at most
// once a second.
type Cache struct {
	source Source

	mu     sync.Mutex // held while a snapshot is taken
	latest *Snapshot
}

// NewCache returns a Cache. It calls source without a caller identity, so source must not require
// authentication.
func NewCache(source Source) *Cache { return &Cache{source: source} }

// Get returns a current snapshot. It takes no context, because one caller's cancellation must not abort a
// snapshot that other callers are waiting for.
func (c *Cache) Get() *Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil || time.Since(c.latest.At) >= snapshotTTL {
		ctx, cancel := context.WithTimeout(context.Background(), snapshotTimeout)
		defer cancel()
		c.latest = takeSnapshot(ctx, c.source)
	}
	return c.latest
}

// Expire discards the cached snapshot, so that the next Get shows the effect of an operator's action.
func (c *Cache) Expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = nil
}

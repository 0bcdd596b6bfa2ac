package sqlagent

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/participant"
)

// blockedPatience is how long other calls wait for a blocked key, from the moment that it was found to be blocked.
const blockedPatience = 250 * time.Millisecond

var errKeyBlocked = fmt.Errorf("%w: another database session has locked a row that the branch needs", participant.ErrOverloaded)

// blockedKeys tracks the keys whose rows another session has locked. For each such key, only one call waits in the
// database. Other calls with that key soon fail and are retried. If they waited too, they would use up the service's
// connections and call slots.
type blockedKeys struct {
	mu   sync.Mutex
	keys map[string]*blockage
}

type blockage struct {
	keys  []string
	since time.Time
	ended chan struct{}
}

// block records the keys as blocked. It does nothing and returns nil if one of them is blocked already. The caller must
// pass any other result to unblock.
func (b *blockedKeys) block(keys []string) *blockage {
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.ContainsFunc(keys, func(key string) bool { return b.keys[key] != nil }) {
		return nil
	}
	if b.keys == nil {
		b.keys = map[string]*blockage{}
	}
	blocked := &blockage{keys, time.Now(), make(chan struct{})}
	for _, key := range keys {
		b.keys[key] = blocked
	}
	return blocked
}

// acquire is like block, but waits briefly for keys that are blocked already.
func (b *blockedKeys) acquire(ctx context.Context, keys []string) (*blockage, error) {
	for {
		if blocked := b.block(keys); blocked != nil {
			return blocked, nil
		}
		if err := b.await(ctx, keys); err != nil {
			return nil, err
		}
	}
}

func (b *blockedKeys) unblock(blocked *blockage) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range blocked.keys {
		delete(b.keys, key)
	}
	close(blocked.ended)
}

// find returns what blocks one of the keys, or nil.
func (b *blockedKeys) find(keys []string) *blockage {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range keys {
		if blocked := b.keys[key]; blocked != nil {
			return blocked
		}
	}
	return nil
}

// await waits briefly if one of the keys is blocked.
func (b *blockedKeys) await(ctx context.Context, keys []string) error {
	blocked := b.find(keys)
	if blocked == nil {
		return ctx.Err()
	}
	select {
	case <-blocked.ended:
		return nil
	case <-time.After(blockedPatience - time.Since(blocked.since)):
		return errKeyBlocked
	}
}

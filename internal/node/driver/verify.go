package driver

import (
	"sync"

	"github.com/assent-tx/assent/internal/core/shard"
)

// hash hashes a captured state outside the loop, and returns the result to the shard as an event.
func (r *runner) hash(c shard.Capture) {
	if !r.unhashed.put(c) {
		return
	}
	r.d.loops.Go(func() {
		for hashed := r.hashNext(); hashed != nil; hashed = r.hashNext() {
			select {
			case r.inbox <- request{ev: hashed}:
			case <-r.d.stop:
				return
			}
		}
	})
}

// hashNext hashes the capture that is waiting, and returns nil if there is none.
func (r *runner) hashNext() *shard.Hashed {
	r.encoding.RLock()
	defer r.encoding.RUnlock()
	c, ok := r.unhashed.take()
	if !ok {
		return nil
	}
	return &shard.Hashed{Index: c.Index, Hash: c.State.Hash()}
}

// latestCapture passes captures to a single goroutine, and drops those that a newer one overtakes. A replica that
// replays its log or catches up passes many comparisons at once, and hashing them all would delay it by far more
// than the entries do.
type latestCapture struct {
	mu      sync.Mutex
	capture shard.Capture // State is nil if there is none
	taking  bool          // a goroutine will call take
}

// put reports whether the caller must start a goroutine that calls take until it fails.
func (l *latestCapture) put(c shard.Capture) (start bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	start = !l.taking
	l.capture, l.taking = c, true
	return start
}

func (l *latestCapture) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.capture = shard.Capture{}
}

func (l *latestCapture) take() (c shard.Capture, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c, l.capture = l.capture, shard.Capture{}
	l.taking = c.State != nil
	return c, l.taking
}

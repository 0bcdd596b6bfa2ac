package driver

import (
	"slices"
	"sync"

	"github.com/assent-tx/assent/internal/core/shard"
)

// hash hashes a captured state outside the loop, and returns the result to the shard as an event.
func (r *runner) hash(c shard.Capture) {
	if !r.unhashed.put(c, r.sh.State().LastLoggedHash()) {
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

// hashNext hashes the oldest capture that is waiting, and returns nil if there is none.
func (r *runner) hashNext() *shard.Hashed {
	r.encoding.RLock()
	defer r.encoding.RUnlock()
	c, ok := r.unhashed.take()
	if !ok {
		return nil
	}
	return &shard.Hashed{Index: c.Index, Hash: c.State.Hash(), Standalone: r.d.cfg.Peers == nil}
}

// latestCapture queues captured copies of the state for the single goroutine that hashes them. A new capture replaces
// older captures that are still waiting. A replica that replays its log or catches up produces many captures in a short
// time, and hashing them all would take far longer than applying the entries. One older capture is kept: the capture
// for the last hash in the log, because the log may have no hash to compare a newer capture with.
type latestCapture struct {
	mu      sync.Mutex
	waiting []shard.Capture // at most two, oldest first
	taking  bool            // the hashing goroutine is running, and will call take again
}

// put queues c, a copy of the state, for hashing. It drops the copies that are still waiting, except the copy at log
// index logged, the latest index for which the log has a hash to compare with. put reports whether the caller must
// start a goroutine that calls take until the queue is empty.
func (l *latestCapture) put(c shard.Capture, logged uint64) (start bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	start = !l.taking
	l.waiting = append(slices.DeleteFunc(l.waiting, func(old shard.Capture) bool { return old.Index != logged }), c)
	l.taking = true
	return start
}

func (l *latestCapture) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting = nil
}

func (l *latestCapture) take() (c shard.Capture, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.taking = len(l.waiting) > 0
	if l.taking {
		c = l.waiting[0]
		l.waiting = slices.Delete(l.waiting, 0, 1)
	}
	return c, l.taking
}

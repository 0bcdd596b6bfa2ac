package sqlagent

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// idleYields limits how often in a row take yields the processor without getting another call. The group then starts.
	idleYields = 2
	// maxGroupRehearsals leaves half of a group's savepoints for repeating calls after a failure.
	maxGroupRehearsals = maxSavepoints/2 - 1
)

// groupQueue has the calls that wait for a group. The limit on calls in flight bounds it.
type groupQueue struct {
	added chan struct{} // capacity 1

	mu      sync.Mutex
	waiting []*member
	closed  bool
}

func newGroupQueue() *groupQueue { return &groupQueue{added: make(chan struct{}, 1)} }

// add queues members. If the queue is closed, they leave at once.
func (q *groupQueue) add(members ...*member) {
	now := time.Now()
	for _, m := range members {
		m.queuedAt = now
		m.parts, m.canMerge = m.split()
	}
	q.mu.Lock()
	closed := q.closed
	if !closed {
		q.waiting = append(q.waiting, members...)
	}
	q.mu.Unlock()
	if closed {
		leaveAll(members)
	}
	select {
	case q.added <- struct{}{}:
	default:
	}
}

// take waits for the members of the next group. It may return none.
func (q *groupQueue) take(ctx context.Context) []*member {
	if q.length() == 0 {
		select {
		case <-q.added:
		case <-ctx.Done():
		}
	}
	// Yielding lets in the calls that are about to be queued. Unlike a timer, it adds no delay to a single call.
	for n, yields := q.length(), 0; n > 0 && n < maxGroupCalls && yields <= idleYields; yields++ {
		runtime.Gosched()
		if now := q.length(); now > n {
			n, yields = now, -1
		}
	}
	// If calls have been queued for this long, the database is stuck or overloaded. Let them run alone, where each call
	// at least has a deadline.
	leaveAll(q.takeWhile(func(m *member) bool { return time.Since(m.queuedAt) > groupTimeout }))
	calls, rehearsals, statements := 0, 0, 0
	return q.takeWhile(func(m *member) bool {
		calls++
		rehearsals += m.rehearsals()
		if !m.canMerge {
			statements += m.OwnStatements()
		}
		return calls <= maxGroupCalls && rehearsals <= maxGroupRehearsals && (calls == 1 || statements <= maxGroupStatements)
	})
}

func (q *groupQueue) length() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting)
}

func (q *groupQueue) takeWhile(fits func(*member) bool) []*member {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for n < len(q.waiting) && fits(q.waiting[n]) {
		n++
	}
	taken := slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	return taken
}

// close makes all queued members leave. Members that are added later leave at once.
func (q *groupQueue) close() {
	q.mu.Lock()
	members := q.waiting
	q.waiting, q.closed = nil, true
	q.mu.Unlock()
	leaveAll(members)
}

func leaveAll(members []*member) {
	for _, m := range members {
		m.leave()
	}
}

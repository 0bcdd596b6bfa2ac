package poollimit

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// This file keeps a burst of ReserveFirst from reserving more than the application's pool can store. Without a limit,
// every call would wait for a connection until its idle timeout, and none would commit.
//
//   - A call takes a slot before it submits, and frees it when it has a connection or fails.
//   - A submission that is stuck frees its slot, so that a hung service or a hot key does not hold up other calls.
//     A submission counts as stuck when later ones overtake it. When its response arrives, the call counts again,
//     even above the limit.
//   - If all submissions are slow, one of them frees its slot every slowSubmission. That admits four extra calls a
//     second, which test whether other work is quick.
//   - A call that waits long for its connection lowers the limit to the number of calls that the pool serves in a
//     quarter of the allowed time. Each call that gets its connection promptly raises the limit by one again.
//   - Free slots go alternately to the oldest and the newest waiter. No call starves, and a new call does not queue
//     behind a whole backlog that is bound for a hung service.
//   - A waiter is late when a quarter of its time is left, and would often run its actions only to undo them. Late
//     waiters get only the slots that no other waiter needs, newest first.

const (
	// slowSubmission is the interval at which a submission without a response is tested for being stuck.
	slowSubmission = 250 * time.Millisecond
	// maxPoolWaiters bounds the calls that wait inside the pool. The others queue in order of arrival. database/sql gives
	// each free connection to a random waiter, so among many some would expire although the pool keeps up.
	maxPoolWaiters = 32
	// slotsPerPoolWaiter makes that bound tighter while the limit is lowered, because bad luck costs more time in a slow pool.
	slotsPerPoolWaiter = 32
)

// ReserveLimits has a reserveLimit for each deciding service.
type ReserveLimits struct {
	Size      int
	byService sync.Map
}

type reserveLimit struct {
	size int

	mu         sync.Mutex
	current    int // the limit that applies now, from 1 to size
	counted    int
	waiting    list.List // of *Slot, oldest first; empty unless counted >= current
	late       list.List // like waiting, from which its slots come
	newestNext bool
	inPool     int
	beforePool list.List // of chan struct{}, oldest first
	submitted  int64     // numbers the submissions
	lastMarked int64     // the highest number that has got its mark
	served     int64     // how many calls have got a connection
	// quickest is the time from a submission to its mark. A slower mark replaces it only after slowSubmission, so that
	// the test of every slot sees it.
	quickest   time.Duration
	quickestAt time.Time
	stuckAt    time.Time // when a submission was last found stuck
}

// Slot is one call's share of a reserveLimit.
type Slot struct {
	limit   *reserveLimit
	granted chan struct{}
	number  int64
	takenAt time.Time
	slow    *time.Timer

	// These are guarded by limit.mu.
	counted   bool
	responded bool // or failed
	tested    bool
	// overtaken frees the slot at the next test. When a stalled service recovers, its backlog is overtaken for a moment,
	// but is about to succeed.
	overtaken bool

	markedAt     time.Time
	servedAtMark int64
	// targetWait is a quarter of the allowed time. The limit can double before a longer wait shows, and calls expire at three quarters.
	targetWait time.Duration
}

// Take waits for a slot, which the caller must free. If ctx ends first, the slot is nil, and blockers is the number of
// calls that have kept this one waiting.
func (r *ReserveLimits) Take(ctx context.Context, service string) (_ *Slot, blockers int) {
	limit, ok := r.byService.Load(service)
	if !ok {
		limit, _ = r.byService.LoadOrStore(service, &reserveLimit{size: r.Size, current: r.Size})
	}
	l := limit.(*reserveLimit) //nolint:forcetypeassert // the map has nothing else
	var late <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		late = time.After(time.Until(deadline)/4*3 + time.Nanosecond) // with exactly a quarter left, it still competes for a slot
	}
	s := &Slot{limit: l, granted: make(chan struct{})}
	l.mu.Lock()
	queue := &l.waiting
	waiter := queue.PushBack(s)
	l.grant()
	l.mu.Unlock()
	select {
	case <-s.granted:
	case <-ctx.Done():
	case <-late:
		l.mu.Lock()
		if !s.counted {
			queue, waiter = &l.late, l.late.PushBack(queue.Remove(waiter))
		}
		l.mu.Unlock()
		select {
		case <-s.granted:
		case <-ctx.Done():
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if ctx.Err() != nil {
		if !s.counted {
			queue.Remove(waiter)
			blockers = l.counted
		}
		s.count(false)
		return nil, blockers
	}
	l.submitted++
	s.number = l.submitted
	s.takenAt, s.slow = time.Now(), time.AfterFunc(slowSubmission, s.freeIfStuck)
	return s, 0
}

// freeIfStuck runs every slowSubmission until the submission has its response or has freed its slot. Age alone does not
// show that it is stuck: if all calls are slow, further submissions would only join the queue.
func (s *Slot) freeIfStuck() {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	overtaken := s.number < l.lastMarked && time.Since(s.takenAt) >= 2*l.quickest // by a much quicker call
	switch {
	case s.responded:
	case time.Since(l.stuckAt) >= slowSubmission:
		// One more call probes whether others would be quick. The newest is the least likely to belong to the backlog.
		l.stuckAt, l.newestNext = time.Now(), true
		s.count(false)
	case s.overtaken, overtaken && !s.tested:
		l.stuckAt = time.Now()
		s.count(false)
	default:
		s.tested, s.overtaken = true, overtaken
		s.slow.Reset(slowSubmission)
	}
}

// grant gives the free slots to waiters. It requires mu.
func (l *reserveLimit) grant() {
	for l.counted < l.current && l.waiting.Len()+l.late.Len() > 0 {
		queue, next := &l.waiting, l.waiting.Front()
		if next == nil {
			queue, next = &l.late, l.late.Back()
		} else if l.newestNext {
			next = l.waiting.Back()
		}
		l.newestNext = !l.newestNext
		s := queue.Remove(next).(*Slot) //nolint:forcetypeassert // the list has nothing else
		s.counted = true
		l.counted++
		close(s.granted)
	}
}

// count sets whether s counts against the limit. It requires limit.mu.
func (s *Slot) count(counted bool) {
	switch {
	case counted && !s.counted:
		s.limit.counted++
	case !counted && s.counted:
		s.limit.counted--
	}
	s.counted = counted
	s.limit.grant()
}

// Keep makes a call that has its mark count until Connected or Free. The call has the allowed time to commit.
func (s *Slot) Keep(allowed time.Duration) {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	if took := time.Since(s.takenAt); took < l.quickest || time.Since(l.quickestAt) > slowSubmission {
		l.quickest, l.quickestAt = took, time.Now()
	}
	l.lastMarked = max(l.lastMarked, s.number)
	s.markedAt, s.servedAtMark, s.targetWait = time.Now(), l.served, allowed/4
	s.respond(true)
}

// Connected frees the slot of a call that has got its connection. After a long wait, the limit becomes the number of
// calls that the pool serves within the target.
func (s *Slot) Connected() {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	l.served++
	next := l.current + 1
	if waited := time.Since(s.markedAt); waited > s.targetWait {
		next = int(float64(l.served-s.servedAtMark) * s.targetWait.Seconds() / waited.Seconds())
	}
	l.current = min(max(next, 1), l.size)
	s.respond(false)
}

// Free may be called more than once.
func (s *Slot) Free() {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	s.respond(false)
}

// respond requires limit.mu.
func (s *Slot) respond(counted bool) {
	s.slow.Stop()
	s.responded = true
	s.count(counted)
}

// InTurn calls connect when the call may wait inside the pool, unless ctx ends first.
func (s *Slot) InTurn(ctx context.Context, connect func() error) error {
	l, turn := s.limit, make(chan struct{})
	l.mu.Lock()
	queued := l.beforePool.PushBack(turn)
	l.admitToPool()
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		select {
		case <-turn:
			l.inPool--
			l.admitToPool()
		default:
			l.beforePool.Remove(queued)
		}
	}()
	select {
	case <-turn:
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return connect()
}

// admitToPool requires mu.
func (l *reserveLimit) admitToPool() {
	room := maxPoolWaiters
	if l.current < l.size {
		room = min(max(l.current/slotsPerPoolWaiter, 1), room)
	}
	for l.inPool < room && l.beforePool.Len() > 0 {
		l.inPool++
		close(l.beforePool.Remove(l.beforePool.Front()).(chan struct{})) //nolint:forcetypeassert // the list has nothing else
	}
}

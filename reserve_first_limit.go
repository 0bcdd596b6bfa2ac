package assent

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"
)

// This file keeps a burst of ReserveFirst from reserving more than the application's pool can store. Without a limit,
// every call would wait for a connection until its idle timeout, and none would commit.
//
//   - A call takes a slot before it submits, and frees it when it has a connection or fails.
//   - A submission that is stuck frees its slot, so that a hung service or a hot key does not hold up other calls.
//     When the response arrives, the call counts again, even above the limit.
//   - Free slots go alternately to the oldest and the newest waiter. No call starves, and a new call does not queue
//     behind a whole backlog that is bound for a hung service.

const (
	defaultReserveFirstLimit = 256
	// slowSubmission is the interval at which a submission without a response is tested for being stuck.
	slowSubmission = 250 * time.Millisecond
	// maxStuckInSilence is a multiple of the limit. By default, the calls in flight can then exceed the 1,000 waiters
	// beyond which the coordinator rejects calls for a hot key at once.
	maxStuckInSilence = 3
	// maxPoolWaiters bounds the calls that wait inside the pool. The others queue in order of arrival. database/sql gives
	// each free connection to a random waiter, so among hundreds some would expire although the pool keeps up.
	maxPoolWaiters = 32
)

// reserveLimits has a reserveLimit for each deciding service.
type reserveLimits struct {
	size      int
	byService sync.Map
}

func (r *reserveLimits) of(service string) *reserveLimit {
	limit, ok := r.byService.Load(service)
	if !ok {
		limit, _ = r.byService.LoadOrStore(service, &reserveLimit{size: r.size, poolWaiters: make(chan struct{}, maxPoolWaiters)})
	}
	return limit.(*reserveLimit) //nolint:forcetypeassert // the map has nothing else
}

type reserveLimit struct {
	size        int
	poolWaiters chan struct{} // a semaphore

	mu         sync.Mutex
	counted    int
	waiting    list.List // of *slot, oldest first; empty unless counted >= size
	newestNext bool
	stuck      int // submissions that have freed their slots, and still lack a response
	// quickest is the time from a submission to its mark. A slower mark replaces it only after slowSubmission, so that
	// the test of every slot sees it.
	quickest   time.Duration
	quickestAt time.Time
	stuckAt    time.Time // when a submission was last found stuck
}

// slot is one call's share of a reserveLimit.
type slot struct {
	limit   *reserveLimit
	granted chan struct{}
	takenAt time.Time
	slow    *time.Timer

	// These are guarded by limit.mu.
	counted   bool
	stuck     bool
	responded bool // or failed
}

// take waits for a slot. The caller must free it.
func (l *reserveLimit) take(ctx context.Context) (*slot, error) {
	s := &slot{limit: l, granted: make(chan struct{})}
	l.mu.Lock()
	waiter := l.waiting.PushBack(s)
	l.grant()
	l.mu.Unlock()
	select {
	case <-s.granted:
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if ctx.Err() != nil {
		err := ended(ctx)
		if !s.counted {
			l.waiting.Remove(waiter)
			if errors.Is(err, context.DeadlineExceeded) {
				err = fmt.Errorf("%w; %w", err, l.overloaded())
			}
		}
		s.count(false)
		return nil, fmt.Errorf("assent: nothing was submitted: %w", err)
	}
	s.takenAt, s.slow = time.Now(), time.AfterFunc(slowSubmission, s.freeIfStuck)
	return s, nil
}

// overloaded returns the rejection of a call that has got no slot before its deadline. It requires mu.
func (l *reserveLimit) overloaded() *Error {
	return &Error{
		Status: http.StatusTooManyRequests, Reason: ReasonOverloaded, Details: map[string]string{"cause": "reserve_first_limit"},
		Message: fmt.Sprintf("%d earlier calls lack a connection, and Config.ReserveFirstLimit is %d", l.counted, l.size),
		Hint:    "send fewer calls, or find out what holds the pool's connections",
	}
}

// freeIfStuck runs every slowSubmission until the submission has its response or has freed its slot.
func (s *slot) freeIfStuck() {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case s.responded:
	case l.isStuck(time.Since(s.takenAt)):
		s.stuck, l.stuckAt = true, time.Now()
		l.stuck++
		s.count(false)
	default:
		s.slow.Reset(slowSubmission)
	}
}

// isStuck judges a submission that has waited at least slowSubmission. Its age alone is not enough: if Assent is slow
// for all calls, further submissions would only queue there until they time out. It requires mu.
func (l *reserveLimit) isStuck(waited time.Duration) bool {
	switch {
	case time.Since(l.stuckAt) >= slowSubmission: // lets one more call find out whether others would be quick
		return true
	case waited < 2*l.quickest: // all calls are about this slow
		return false
	case time.Since(l.quickestAt) < 2*slowSubmission: // a much quicker call has just overtaken this one
		return true
	}
	return l.stuck < maxStuckInSilence*l.size // no marks arrive, so one service may hang, or Assent may be swamped
}

// grant gives the free slots to waiters. It requires mu.
func (l *reserveLimit) grant() {
	for l.counted < l.size && l.waiting.Len() > 0 {
		next := l.waiting.Front()
		if l.newestNext {
			next = l.waiting.Back()
		}
		l.newestNext = !l.newestNext
		s := l.waiting.Remove(next).(*slot) //nolint:forcetypeassert // the list has nothing else
		s.counted = true
		l.counted++
		close(s.granted)
	}
}

// count sets whether s counts against the limit. It requires limit.mu.
func (s *slot) count(counted bool) {
	switch {
	case counted && !s.counted:
		s.limit.counted++
	case !counted && s.counted:
		s.limit.counted--
	}
	s.counted = counted
	s.limit.grant()
}

// keep makes a call that has its mark count until free.
func (s *slot) keep() {
	l := s.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	if took := time.Since(s.takenAt); took < l.quickest || time.Since(l.quickestAt) > slowSubmission {
		l.quickest, l.quickestAt = took, time.Now()
	}
	s.respond(true)
}

// free may be called more than once.
func (s *slot) free() {
	s.limit.mu.Lock()
	defer s.limit.mu.Unlock()
	s.respond(false)
}

// respond requires limit.mu.
func (s *slot) respond(counted bool) {
	s.slow.Stop()
	if s.stuck {
		s.limit.stuck--
	}
	s.stuck, s.responded = false, true
	s.count(counted)
}

// inTurn calls connect when the call may wait inside the pool, unless ctx ends first.
func (s *slot) inTurn(ctx context.Context, connect func() error) error {
	select {
	case s.limit.poolWaiters <- struct{}{}:
		defer func() { <-s.limit.poolWaiters }()
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return connect()
}

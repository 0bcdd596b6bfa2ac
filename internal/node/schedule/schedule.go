// Package schedule runs a periodic background task for each service, such as a sweep, without flooding the node or the
// services. Its users decide what a task does, and when it is due again.
package schedule

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Each tick starts a few of the tasks that are due. That spreads out the first round, in which all are due, and later
// rounds keep the spacing.
const (
	Tick          = 250 * time.Millisecond
	StartsPerTick = 16
)

// Task is the timing of one service's task. Users embed it in their entries, and Schedule.Lock guards it.
type Task struct {
	Due time.Time
	// Requested puts the task ahead of the periodic ones. Its start clears the field.
	Requested bool

	started time.Time
	cancel  context.CancelFunc // nil unless the task is running
}

func (t *Task) task() *Task { return t }

// Cancel ends the context of the task, if it is running.
func (t *Task) Cancel() {
	if t.cancel != nil {
		t.cancel()
	}
}

// Entry is a pointer to a struct that embeds Task.
type Entry interface{ task() *Task }

// Schedule starts the tasks that are due. A service has at most one running.
type Schedule[E Entry] struct {
	MaxRunning int
	// MinGap is the shortest time between two starts of a task, however often it is requested.
	MinGap time.Duration
	Lock   sync.Locker
	// Entries returns those that may start. It is called at each tick, without Lock.
	Entries func() []E
	// Begin returns the work for an entry, which then runs in its own goroutine. It is called with Lock.
	Begin func(e E, requested bool) Work

	running int
}

// Work runs without the lock. It returns a function that stores its result and sets Task.Due, which runs with the lock.
type Work func(context.Context) (finish func())

// Run starts tasks until stop is closed, and returns when none is running.
func (s *Schedule[E]) Run(stop <-chan struct{}) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ticker := time.NewTicker(Tick)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			s.startDue(ctx, &tasks, s.Entries())
		case <-stop:
			return
		}
	}
}

func (s *Schedule[E]) startDue(ctx context.Context, tasks *sync.WaitGroup, entries []E) {
	s.Lock.Lock()
	defer s.Lock.Unlock()
	now := time.Now()
	for _, e := range s.pick(entries, now) {
		ctx, cancel := context.WithCancel(ctx)
		t := e.task()
		work := s.Begin(e, t.Requested)
		t.cancel, t.started, t.Requested = cancel, now, false
		s.running++
		tasks.Go(func() {
			defer cancel()
			finish := work(ctx)
			s.Lock.Lock()
			defer s.Lock.Unlock()
			s.running--
			t.cancel = nil
			finish()
		})
	}
}

// pick returns the entries to start now. Requests come first, but a stream of them leaves room for the periodic tasks.
func (s *Schedule[E]) pick(entries []E, now time.Time) []E {
	var requested, periodic []E
	for _, e := range entries {
		switch t := e.task(); {
		case t.cancel != nil:
		case t.Requested && now.Sub(t.started) >= s.MinGap:
			requested = append(requested, e)
		case !now.Before(t.Due):
			periodic = append(periodic, e)
		}
	}
	slices.SortFunc(requested, func(a, b E) int { return a.task().started.Compare(b.task().started) })
	slices.SortFunc(periodic, func(a, b E) int { return a.task().Due.Compare(b.task().Due) })
	room := min(StartsPerTick, s.MaxRunning-s.running)
	reserved := min(len(periodic), room/2)
	due := append(requested[:min(len(requested), room-reserved)], periodic...)
	return due[:min(len(due), room)]
}

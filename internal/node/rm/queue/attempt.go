package queue

import (
	"context"
	"sync"
	"time"
)

// Attempt is an in-flight request. Its deadline can be shortened to a brief grace period once the
// response is no longer needed, and extended while it waits in the service's queue. A transport honors
// the deadline by calling Take and Leave around whatever it blocks on, or by using Context.
type Attempt struct {
	Terms // never written during Send

	mu        sync.Mutex
	timeout   time.Duration
	deadline  time.Time
	abandoned time.Time // upper bound on deadline; zero if not abandoned
	why       string    // the reason for abandoning the attempt
	announced bool      // the service knows the deadline, so it cannot be extended
	waits     Deadliner // what the attempt is currently blocked on, or nil
}

// Terms tell a participant what to do with a payload that does not fit its handler.
type Terms struct {
	OnMisfit     string // rm.Decline, rm.Refuse or empty
	IgnoreFields string // the value of rm.IgnoreFieldsHeader
}

// Deadliner is something that an attempt can block on. It fails after the deadline, ending the attempt.
type Deadliner interface{ SetDeadline(time.Time) error }

// NewAttempt returns an Attempt for a request that bypasses the queue.
func NewAttempt(timeout time.Duration) *Attempt { return new(Attempt).begin(timeout) }

// begin sets the deadline of the next request.
func (a *Attempt) begin(timeout time.Duration) *Attempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.timeout, a.deadline, a.announced = timeout, time.Now().Add(timeout), false
	if !a.abandoned.IsZero() && a.abandoned.Before(a.deadline) {
		a.deadline = a.abandoned
	}
	return a
}

// Timeout returns the timeout with which the request started.
func (a *Attempt) Timeout() time.Duration { return a.timeout } // only begin writes it, and never during Send

// Deadline returns the request's current deadline.
func (a *Attempt) Deadline() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.deadline
}

// Announce is like Deadline, for a transport that sends the deadline to the service.
func (a *Attempt) Announce() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.announced = true
	return a.deadline
}

// extend restarts the timeout of a request that is still running.
func (a *Attempt) extend() {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if a.announced || !a.abandoned.IsZero() || !now.Before(a.deadline) {
		return
	}
	a.deadline = now.Add(a.timeout)
	if a.waits != nil {
		_ = a.waits.SetDeadline(a.deadline) // fails only if it is already closed
	}
}

// Take sets the attempt's deadline on d, and keeps it up to date until Leave.
func (a *Attempt) Take(d Deadliner) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waits = d
	return d.SetDeadline(a.deadline)
}

// Leave detaches the Deadliner given to Take. It must be called before another attempt reuses that.
func (a *Attempt) Leave() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waits = nil
}

// Context returns a child of parent that ends at the attempt's deadline, even if the deadline moves.
// cancel must be called before the attempt ends.
func (a *Attempt) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	ctx, end := context.WithCancel(parent)
	timer := time.AfterFunc(time.Until(a.Deadline()), end)
	_ = a.Take(timerDeadliner{timer}) // cannot fail
	return ctx, func() {
		a.Leave() // before stopping the timer, so that abandon cannot restart it
		timer.Stop()
		end()
	}
}

// timerDeadliner adapts a timer to Deadliner.
type timerDeadliner struct{ *time.Timer }

// SetDeadline implements Deadliner.
func (d timerDeadliner) SetDeadline(t time.Time) error {
	d.Reset(time.Until(t))
	return nil
}

// overtakenGrace is the time left to a prepare whose branch has been decided, or to a call whose service
// has moved. It lets an imminent response arrive, without tying up a slot for one that is not coming.
const overtakenGrace = time.Second

// abandon shortens the deadline to overtakenGrace, because the response is no longer needed.
func (a *Attempt) abandon(why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.abandoned.IsZero() {
		return
	}
	a.why, a.abandoned = why, time.Now().Add(overtakenGrace)
	if a.abandoned.Before(a.deadline) {
		a.deadline = a.abandoned
		if a.waits != nil {
			_ = a.waits.SetDeadline(a.deadline) // fails only if it is already closed
		}
	}
}

// AbandonReason returns why the deadline was shortened, or "" if it was not.
func (a *Attempt) AbandonReason() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.why
}

package assent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// This file sends the requests that precede the mark of a local commit with Config.FailFast. The coordinator reports
// services that are down, so the client has to detect only the coordinator's own outage. All SDKs follow the rule in
// docs/reference/errors.md.

const (
	// outageAfter is how long the coordinator must be silent before calls give up. A failover or a restart is shorter.
	outageAfter = 5 * time.Second
	// A node may hold an attempt for failFastHold, so a healthy one responds within failFastAttempt.
	failFastHold    = 2 * time.Second
	failFastAttempt = 3 * time.Second
	probeInterval   = time.Second
)

// breaker tracks the attempts that have failed since the coordinator last responded.
type breaker struct {
	mu          sync.Mutex
	silentSince time.Time // zero if none has
	failedAt    time.Time
	respondedAt time.Time
	probedAt    time.Time
	lastError   string
}

func (b *breaker) open() bool {
	return !b.silentSince.IsZero() && b.failedAt.Sub(b.silentSince) >= outageAfter
}

// admit returns an error during a known outage, unless this attempt is its probe.
func (b *breaker) admit() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.open() {
		return nil
	}
	probing := b.probedAt.After(b.failedAt) && time.Since(b.probedAt) < failFastAttempt+probeInterval // else it was canceled
	if probing || time.Since(b.failedAt) < probeInterval {
		return coordinatorDown(b.lastError)
	}
	b.probedAt = time.Now()
	return nil
}

func (b *breaker) responded() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.silentSince = time.Time{}
	b.respondedAt = time.Now()
}

// failed records an attempt without a response, and reports whether the outage is known. It spans calls, since
// each may have a deadline that is shorter than outageAfter.
func (b *breaker) failed(began time.Time, err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	unrelated := !b.open() && began.Sub(b.failedAt) > outageAfter
	if b.silentSince.IsZero() || unrelated {
		b.silentSince = began
	}
	if b.respondedAt.After(b.silentSince) {
		b.silentSince = b.respondedAt
	}
	b.failedAt = time.Now()
	b.lastError = err.Error()
	return b.open()
}

func coordinatorDown(last string) *Error {
	return &Error{
		Status: http.StatusServiceUnavailable, Reason: "NOT_READY", Details: map[string]string{"cause": "coordinator_down"},
		Message: fmt.Sprintf("the coordinator has not responded for %v; last: %s", outageAfter, last),
		Hint:    "retry later; this call has committed nothing",
	}
}

// fastRequest is a submission or an order request, with the state of its attempts.
type fastRequest struct {
	c        *Client
	id, path string
	body     any
	// done reports whether a response ends the request.
	done func(*submitted) bool

	overload overloadRetries
	// heardAt is the time of this call's latest response. Other calls may get theirs from shards that have a leader.
	heardAt time.Time
	arrived bool // an attempt may have been accepted
}

// send repeats the request until it is done. It may give up after an attempt that was accepted, because nothing commits
// without the mark.
func (f *fastRequest) send(ctx context.Context) (*submitted, error) {
	f.overload = overloadRetries{budget: f.c.retries, work: newTransaction}
	f.heardAt = time.Now()
	policy := backoff.Of(initialBackoff, unreadyBackoff)
	for pause := policy.First; ; pause = policy.Next(pause) {
		got, after, err := f.attempt(ctx)
		switch {
		case err == nil && f.done(got):
			return got, nil
		case err == nil:
			err = errors.New(got.waits())
		case after < 0:
			return nil, err
		}
		if !sleep(ctx, max(after, pause)) {
			return nil, fmt.Errorf("%w; last: %s", ended(ctx), finalError(err))
		}
	}
}

// attempt sends the request once. after is the minimum backoff, and is negative if the error is final.
func (f *fastRequest) attempt(ctx context.Context) (got *submitted, after time.Duration, err error) {
	r, err := f.c.newRequest(ctx, f.id, http.MethodPost, f.path, f.body)
	if err == nil {
		err = f.c.breaker.admit()
	}
	if err != nil {
		return nil, -1, err
	}
	r.Wait = min(failFastHold, keyWait(ctx))
	within, cancel := context.WithTimeout(ctx, failFastAttempt)
	defer cancel()
	began := time.Now()
	got = new(submitted)
	after, err = f.c.try(within, r, got)

	rejected, isRejection := errors.AsType[*Error](err)
	f.arrived = f.arrived || err == nil || r.MaybeTaken() || isRejection && !rejected.answer().Untaken()
	switch {
	case err == nil, isRejection && rejected.Status < http.StatusInternalServerError:
		f.c.breaker.responded()
		f.heardAt = time.Now()
	case after < 0, errors.Is(ctx.Err(), context.Canceled): // says nothing about the coordinator
	case f.c.breaker.failed(began, err), time.Since(f.heardAt) >= outageAfter:
		return nil, -1, coordinatorDown(err.Error())
	}
	if isRejection && after >= 0 {
		after = f.backoff(ctx, rejected, after)
	}
	return got, after, err
}

// backoff returns the delay before the retry of a temporary rejection, or a negative one to give up.
func (f *fastRequest) backoff(ctx context.Context, rejected *Error, after time.Duration) time.Duration {
	end, hasDeadline := ctx.Deadline()
	switch {
	case rejected.Details["cause"] == "service_down":
		return -1
	case rejected.Reason == ReasonIdempotencyKeyInUse && hasDeadline && time.Until(end) < after+keyMargin:
		return -1
	case rejected.Reason == ReasonOverloaded:
		after = f.overload.next(ctx, rejected.Details["service"], after, false)
		if f.overload.waited > maxStepBackoff {
			return -1
		}
	}
	return after
}

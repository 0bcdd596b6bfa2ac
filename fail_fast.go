package assent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
	"github.com/assent-tx/assent/internal/sdk/throttle"
)

// This file sends the requests that precede the mark of a local commit with Config.FailFast. The coordinator reports
// services that are down, so the client has to detect only the coordinator's own outage. All SDKs follow the rule in
// docs/reference/errors.md.

// failFastHold is how long a node may hold an attempt.
const failFastHold = throttle.AttemptTimeout - time.Second

func coordinatorDown(last string) *Error {
	return &Error{
		Status: http.StatusServiceUnavailable, Reason: "NOT_READY", Details: map[string]string{"cause": "coordinator_down"},
		Message: fmt.Sprintf("the coordinator has not responded for %v; last: %s", throttle.OutageAfter, last),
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
	heardAt       time.Time
	maybeAccepted bool
}

// send repeats the request until it is done. It may give up after an attempt that was accepted, because nothing commits
// without the mark.
func (f *fastRequest) send(ctx context.Context) (*submitted, error) {
	f.overload = overloadRetries{budget: f.c.retries, work: newTransaction}
	f.heardAt = time.Now()
	policy := backoff.Of(initialBackoff, unreadyBackoff)
	for pause := policy.First; ; pause = policy.Next(pause) {
		got := new(submitted)
		kind, delay, err := f.attempt(ctx, got)
		if kind == kindBusy {
			kind, delay = f.overload.pace(ctx, err, delay, 0, false)
		}
		switch {
		case kind == kindSuccess && f.done(got):
			return got, nil
		case kind == kindSuccess:
			err = errors.New(got.waits())
		case kind == kindFinal, kind == kindRejected, kind == kindBroken, f.overload.waited > maxStepBackoff:
			return nil, err
		}
		if !sleep(ctx, max(delay, pause)) {
			return nil, fmt.Errorf("%w; last: %s", ended(ctx), finalError(err))
		}
	}
}

// attempt is like Client.attempt, but an outage of the coordinator or of a service is final.
func (f *fastRequest) attempt(ctx context.Context, got *submitted) (resultKind, time.Duration, error) {
	r, err := f.c.newRequest(ctx, f.id, http.MethodPost, f.path, f.body)
	if err != nil {
		return kindFinal, 0, err
	}
	if last := f.c.breaker.Admit(); last != nil {
		return kindFinal, 0, coordinatorDown(last.Error())
	}
	r.Wait = min(failFastHold, keyWait(ctx))
	within, cancel := context.WithTimeout(ctx, throttle.AttemptTimeout)
	defer cancel()
	began := time.Now()
	kind, delay, err := f.c.attempt(within, r, got)

	rejected, isRejection := errors.AsType[*Error](err)
	f.maybeAccepted = f.maybeAccepted || err == nil || r.MaybeTaken() || isRejection && !rejected.answer().Untaken()
	switch {
	case err == nil, isRejection && rejected.Status < http.StatusInternalServerError:
		f.c.breaker.Responded()
		f.heardAt = time.Now()
	case kind == kindBroken, kind == kindRejected, errors.Is(ctx.Err(), context.Canceled): // says nothing about the coordinator
	case f.c.breaker.Failed(began, err), time.Since(f.heardAt) >= throttle.OutageAfter:
		return kindFinal, 0, coordinatorDown(err.Error())
	}
	if isRejection && rejected.Details["cause"] == "service_down" {
		kind = kindFinal
	}
	return kind, delay, err
}

package assent

import (
	"context"
	"errors"
	mathrand "math/rand/v2"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
	"github.com/assent-tx/assent/internal/sdk/throttle"
)

// This file bounds the retries of requests that are rejected with OVERLOADED. All SDKs follow the same rule,
// which is in docs/reference/errors.md.

const (
	minOverloadBackoff = 100 * time.Millisecond
	maxOverloadBackoff = 5 * time.Second
	// maxStepBackoff is the total backoff after which a step is given up, because its transaction holds locks.
	maxStepBackoff = 2 * time.Second
	// overloadMargin is the least time that a retry needs. A retry that the deadline cuts off has an unknown outcome.
	overloadMargin = 100 * time.Millisecond
)

// newWork is the work that a request adds. Only requests that add some are given up under overload.
type newWork uint8

const (
	noNewWork newWork = iota
	newTransaction
	newStep
)

// overloadRetries paces the retries of one request.
type overloadRetries struct {
	budget  *throttle.RetryBudget
	work    newWork
	backoff time.Duration // the latest, without jitter
	waited  time.Duration
}

// pace returns the delay before the retry of a busy attempt, or kindRejected to give up. pause is the request's own backoff.
// Under overload, a request that may have been accepted is not given up, because only a retry can reveal its outcome.
func (o *overloadRetries) pace(ctx context.Context, err error, delay, pause time.Duration, maybeAccepted bool) (resultKind, time.Duration) {
	rejected, _ := errors.AsType[*Error](err)
	end, hasDeadline := ctx.Deadline()
	if rejected.Reason == ReasonIdempotencyKeyInUse && hasDeadline && time.Until(end) < max(delay, pause)+keyMargin {
		return kindRejected, 0
	}
	// A step that is rejected without a service waits for the coordinator or for other steps of its transaction, and
	// finishing that transaction reduces the load.
	service := rejected.Details["service"]
	if rejected.Reason != ReasonOverloaded || o.work == noNewWork || o.work == newStep && service == "" {
		return kindBusy, delay
	}
	o.backoff = max(delay, backoff.Of(minOverloadBackoff, maxOverloadBackoff).Next(o.backoff))
	delay = o.backoff + mathrand.N(o.backoff/2)
	if maybeAccepted {
		return kindBusy, delay
	}
	tooLate := hasDeadline && time.Until(end) < delay+overloadMargin
	heldTooLong := o.work == newStep && o.waited >= maxStepBackoff
	if tooLate || heldTooLong || !o.budget.Spend(service) {
		return kindRejected, 0
	}
	o.waited += delay
	return kindBusy, delay
}

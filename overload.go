package assent

import (
	"context"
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

// applies reports whether the rejection is subject to the rule. A step that is rejected without a service waits
// for the coordinator or for other steps of its transaction, and finishing that transaction reduces the load.
func (o *overloadRetries) applies(rejected *Error) bool {
	if rejected.Reason != ReasonOverloaded {
		return false
	}
	return o.work == newTransaction || o.work == newStep && rejected.Details["service"] != ""
}

// next returns the delay before the next attempt, or a negative one to give up. A request that may have been
// accepted is not given up, because only a retry can reveal its outcome.
func (o *overloadRetries) next(ctx context.Context, service string, retryAfter time.Duration, maybeAccepted bool) time.Duration {
	o.backoff = max(retryAfter, backoff.Of(minOverloadBackoff, maxOverloadBackoff).Next(o.backoff))
	delay := o.backoff + mathrand.N(o.backoff/2)
	if maybeAccepted {
		return delay
	}
	end, hasDeadline := ctx.Deadline()
	tooLate := hasDeadline && time.Until(end) < delay+overloadMargin
	heldTooLong := o.work == newStep && o.waited >= maxStepBackoff
	if tooLate || heldTooLong || !o.budget.Spend(service) {
		return -1
	}
	o.waited += delay
	return delay
}

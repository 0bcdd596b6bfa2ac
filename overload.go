package assent

import (
	"context"
	"maps"
	mathrand "math/rand/v2"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// This file bounds the retries of requests that are rejected with OVERLOADED. All SDKs follow the same rule,
// which is in docs/reference/errors.md.

const (
	maxRetryTokens    = 100
	tokensPerSecond   = 2
	tokensPerAccepted = 0.1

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

// retryBudget has a token bucket for each overloaded service. The empty name stands for the coordinator.
// All buckets fill at the same rate, so each is stored as the total income at which it is full again.
type retryBudget struct {
	created time.Time

	mu       sync.Mutex
	accepted int64
	fullAt   map[string]float64
}

func newRetryBudget() *retryBudget {
	return &retryBudget{created: time.Now(), fullAt: map[string]float64{}}
}

// earn records that the coordinator has accepted new work.
func (b *retryBudget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.accepted++
}

// spend takes a token for one retry, and reports whether there was one.
func (b *retryBudget) spend(service string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	income := time.Since(b.created).Seconds()*tokensPerSecond + float64(b.accepted)*tokensPerAccepted
	fullAt := max(b.fullAt[service], income) + 1
	if fullAt > income+maxRetryTokens {
		return false
	}
	maps.DeleteFunc(b.fullAt, func(_ string, at float64) bool { return at <= income })
	b.fullAt[service] = fullAt
	return true
}

// overloadRetries paces the retries of one request.
type overloadRetries struct {
	budget  *retryBudget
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
	if tooLate || heldTooLong || !o.budget.spend(service) {
		return -1
	}
	o.waited += delay
	return delay
}

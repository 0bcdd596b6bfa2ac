// Package throttle keeps the Go client from sending requests that are unlikely to succeed: Breaker during an outage of
// the coordinator, and RetryBudget under overload. All SDKs follow the rules in docs/reference/errors.md.
package throttle

import (
	"sync"
	"time"
)

const (
	// OutageAfter is how long the coordinator must be silent before calls give up. A failover or a restart is shorter.
	OutageAfter = 5 * time.Second
	// AttemptTimeout is the time within which a healthy node responds to an attempt.
	AttemptTimeout = 3 * time.Second
	probeInterval  = time.Second
)

// Breaker tracks the attempts that have failed since the coordinator last responded.
type Breaker struct {
	mu          sync.Mutex
	silentSince time.Time // zero if none has
	failedAt    time.Time
	respondedAt time.Time
	probedAt    time.Time
	lastError   error
}

func (b *Breaker) open() bool {
	return !b.silentSince.IsZero() && b.failedAt.Sub(b.silentSince) >= OutageAfter
}

// Admit returns the last attempt's error during a known outage, unless this attempt is its probe.
func (b *Breaker) Admit() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.open() {
		return nil
	}
	probing := b.probedAt.After(b.failedAt) && time.Since(b.probedAt) < AttemptTimeout+probeInterval // else it was canceled
	if probing || time.Since(b.failedAt) < probeInterval {
		return b.lastError
	}
	b.probedAt = time.Now()
	return nil
}

// Responded records a response, which ends an outage.
func (b *Breaker) Responded() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.silentSince = time.Time{}
	b.respondedAt = time.Now()
}

// Failed records an attempt without a response, and reports whether the outage is known. It spans calls, since
// each may have a deadline that is shorter than OutageAfter.
func (b *Breaker) Failed(began time.Time, err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	unrelated := !b.open() && began.Sub(b.failedAt) > OutageAfter
	if b.silentSince.IsZero() || unrelated {
		b.silentSince = began
	}
	if b.respondedAt.After(b.silentSince) {
		b.silentSince = b.respondedAt
	}
	b.failedAt = time.Now()
	b.lastError = err
	return b.open()
}

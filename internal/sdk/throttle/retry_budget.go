package throttle

import (
	"maps"
	"sync"
	"time"
)

const (
	maxRetryTokens    = 100
	tokensPerSecond   = 2
	tokensPerAccepted = 0.1
)

// RetryBudget has a token bucket for each overloaded service. The empty name stands for the coordinator.
// All buckets fill at the same rate, so each is stored as the total income at which it is full again.
type RetryBudget struct {
	created time.Time

	mu       sync.Mutex
	accepted int64
	fullAt   map[string]float64
}

// NewRetryBudget returns a budget whose buckets are full.
func NewRetryBudget() *RetryBudget {
	return &RetryBudget{created: time.Now(), fullAt: map[string]float64{}}
}

// Earn records that the coordinator has accepted new work.
func (b *RetryBudget) Earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.accepted++
}

// Spend takes a token for one retry, and reports whether there was one.
func (b *RetryBudget) Spend(service string) bool {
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

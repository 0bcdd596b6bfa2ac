package server

import (
	"cmp"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/time/rate"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// maxTrackedIdentities limits the identities whose rates and logins are tracked. A JWT issuer can create any
// number of identities.
const maxTrackedIdentities = 10_000

// rates limits how fast each identity begins transactions.
type rates struct {
	perSecond float64
	burst     int

	mu      sync.Mutex
	buckets *simplelru.LRU[string, *rate.Limiter]
}

func newRates(perSecond float64, burst int) *rates {
	buckets, _ := simplelru.NewLRU[string, *rate.Limiter](maxTrackedIdentities, nil) // fails only if size <= 0
	return &rates{perSecond: perSecond, burst: cmp.Or(burst, int(math.Ceil(perSecond))), buckets: buckets}
}

func (r *rates) take(name string, now time.Time) error {
	if r.perSecond == 0 || name == "" {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	bucket, ok := r.buckets.Get(name)
	if !ok {
		bucket = rate.NewLimiter(rate.Limit(r.perSecond), r.burst)
		r.buckets.Add(name, bucket)
	}
	if bucket.AllowN(now, 1) {
		return nil
	}
	e := reason.New(reason.RateLimited, "try again later, or raise --submit-rate",
		"%q exceeds the limit of %v new transactions per second", name, r.perSecond)
	e.RetryAfterMs = uint32(min(math.Ceil((1-bucket.TokensAt(now))/r.perSecond*1000), math.MaxUint32))
	return e
}

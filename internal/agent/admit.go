package agent

import (
	"context"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/assent-tx/assent/participant"
)

const (
	// largeBodyBytes is the size above which a call counts against a budget. MaxInFlight bounds the memory
	// of smaller calls.
	largeBodyBytes = 32 << 10
	// largeBodiesBudget is small because a call holds several copies of its body.
	largeBodiesBudget = 6 << 20
	maxAdmissionWait  = 10 * time.Second
)

// limitLargeBodies bounds the memory of calls in flight. A large call waits for its share of a budget before its body
// is read. Validations have their own budget, because a payload passes unchecked if its validation waits for too long.
// A batch is exempt, because it consists of small calls and may include validations. The binding limits the size of a
// batch, and how many batches are read at once.
func limitLargeBodies(next http.Handler) http.Handler {
	validations, others := semaphore.NewWeighted(largeBodiesBudget), semaphore.NewWeighted(largeBodiesBudget)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		size := r.ContentLength
		if size < 0 || size > largeBodiesBudget { // such a call runs alone
			size = largeBodiesBudget
		}
		if size > largeBodyBytes && r.URL.Path != path+"/batch" {
			budget := others
			if strings.HasSuffix(r.URL.Path, "/"+string(participant.PhaseValidate)) {
				budget = validations
			}
			// The wait needs a timeout, because the HTTP server does not notice a disconnected caller until the body
			// has been read.
			ctx, cancel := context.WithTimeout(r.Context(), maxAdmissionWait)
			defer cancel()
			if budget.Acquire(ctx, size) != nil {
				http.Error(w, "overloaded: too many large calls in flight", http.StatusServiceUnavailable)
				return
			}
			defer budget.Release(size)
		}
		next.ServeHTTP(w, r)
	})
}

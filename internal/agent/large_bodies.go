package agent

import (
	"context"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	largeBodyBytes  = 64 << 10
	bodyBudgetBytes = 4 << 20 // a body above this is served alone
	bodyWait        = 10 * time.Second
)

// limitLargeBodies makes calls with large bodies wait for a shared budget before the bodies are read. A call
// needs several times its body in memory, so the limit on concurrent calls alone would allow gigabytes.
// Validations have a budget of their own, so that they do not wait for actions that a slow server holds up.
func limitLargeBodies(next http.Handler) http.Handler {
	validations, others := semaphore.NewWeighted(bodyBudgetBytes), semaphore.NewWeighted(bodyBudgetBytes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength <= largeBodyBytes {
			next.ServeHTTP(w, r)
			return
		}
		budget, size := others, min(r.ContentLength, bodyBudgetBytes)
		if strings.HasSuffix(r.URL.Path, "/validate") {
			budget = validations
		}
		// The server does not notice that a caller has left while its body is unread, so the wait needs a limit.
		ctx, cancel := context.WithTimeout(r.Context(), bodyWait)
		defer cancel()
		if budget.Acquire(ctx, size) != nil {
			http.Error(w, "too many large calls are in progress", http.StatusServiceUnavailable)
			return
		}
		defer budget.Release(size)
		// A stalled upload must not keep the budget. The server clears the deadline at the end of the body.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyWait))
		next.ServeHTTP(w, r)
	})
}

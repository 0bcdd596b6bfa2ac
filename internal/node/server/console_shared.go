package server

import (
	"context"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	sharedFor         = time.Second
	sharedReadTimeout = 5 * time.Second
	maxSharedReads    = 256 // reads beyond this are not shared
)

// sharedReads runs identical queries at most once a second, and shares the result among all open console
// pages. It sits behind the guard, which still authorizes and redacts for each caller.
type sharedReads struct {
	Coordinator

	mu      sync.Mutex
	results map[any]func() (any, error) // keyed by query; each method has its own query type
}

// sharing returns the guard for automatic page refreshes. A page that a user opens is not served through
// it, so that it reflects the user's latest action.
func (g guard) sharing() *guard {
	g.next = &sharedReads{Coordinator: g.next, results: map[any]func() (any, error){}}
	return &g
}

func shareRead[Q comparable, A any](ctx context.Context, s *sharedReads, q Q, read func(context.Context, Q) (A, error)) (A, error) {
	if c := wire.CallerOf(ctx); c.Name != "" && !c.Others { // the result depends on the caller
		return read(ctx, q)
	}
	s.mu.Lock()
	result := s.results[q]
	if result == nil && len(s.results) < maxSharedReads {
		result = sync.OnceValues(func() (any, error) {
			defer time.AfterFunc(sharedFor, func() {
				s.mu.Lock()
				defer s.mu.Unlock()
				delete(s.results, q)
			})
			// Detach from the first caller, so that its cancellation
			// does not fail the others.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), sharedReadTimeout)
			defer cancel()
			return read(ctx, q)
		})
		s.results[q] = result
	}
	s.mu.Unlock()
	if result == nil {
		return read(ctx, q)
	}
	a, err := result()
	return a.(A), err
}

func (s *sharedReads) Transaction(ctx context.Context, id string) (wire.Transaction, error) {
	return shareRead(ctx, s, id, s.Coordinator.Transaction)
}

func (s *sharedReads) Transactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	return shareRead(ctx, s, q, s.Coordinator.Transactions)
}

func (s *sharedReads) Audit(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error) {
	return shareRead(ctx, s, q, s.Coordinator.Audit)
}

func (s *sharedReads) Deadlocks(ctx context.Context) ([]wire.Deadlock, error) {
	type latest struct{}
	return shareRead(ctx, s, latest{}, func(ctx context.Context, _ latest) ([]wire.Deadlock, error) { return s.Coordinator.Deadlocks(ctx) })
}

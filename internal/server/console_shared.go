package server

import (
	"context"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/wire"
)

const (
	sharedFor      = time.Second
	sharedPatience = 5 * time.Second
	maxSharedReads = 256 // further ones are not shared
)

// sharedReads answers the same question once a second, for all who keep a page of the console open.
// It stands behind the guard, which still checks and redacts for each of them.
type sharedReads struct {
	Coordinator

	mu      sync.Mutex
	answers map[any]func() (any, error) // by question; each method has its own type of them
}

// sharing is the guard for refreshes. A page that somebody opens is read anew, so it shows what they just did.
func (g guard) sharing() *guard {
	g.next = &sharedReads{Coordinator: g.next, answers: map[any]func() (any, error){}}
	return &g
}

func shareRead[Q comparable, A any](ctx context.Context, s *sharedReads, q Q, read func(context.Context, Q) (A, error)) (A, error) {
	if c := wire.CallerOf(ctx); c.Name != "" && !c.Others { // the answer depends on who asks
		return read(ctx, q)
	}
	s.mu.Lock()
	answer := s.answers[q]
	if answer == nil && len(s.answers) < maxSharedReads {
		answer = sync.OnceValues(func() (any, error) {
			defer time.AfterFunc(sharedFor, func() {
				s.mu.Lock()
				defer s.mu.Unlock()
				delete(s.answers, q)
			})
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), sharedPatience) // who leaves spoils nothing for the others
			defer cancel()
			return read(ctx, q)
		})
		s.answers[q] = answer
	}
	s.mu.Unlock()
	if answer == nil {
		return read(ctx, q)
	}
	a, err := answer()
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

package pool

import (
	"context"
	"fmt"
	"sync"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Shares keeps one connection of a bounded pool away from work that may wait for a prepared branch. Otherwise such work
// could take every connection, and the commit or rollback that the work waits for would queue behind the work.
//
// Calls and open branches compete for the shared slots. Calls have one more slot that open branches cannot take,
// because the client of an open branch may be waiting for a call. Open branches have extra slots only if the pool is
// too small for MaxOpenBranches. In that case open branches can take every connection; see participant/suspend.go.
type Shares struct {
	Size            func() int // the current size of the pool; 0 if no slots are needed
	Reserved        int        // connections that are permanently in use
	MaxOpenBranches int

	mu    sync.Mutex
	conns int // the size of the pool that slots was made for
	slots slots
}

// current returns the slots, or false if they are not needed. The service may resize its pool at any time.
func (s *Shares) current() (slots, bool) {
	conns := s.Size()
	if conns <= 0 {
		return slots{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if conns != s.conns {
		shared := max(conns-2-s.Reserved, 0) // one connection is only for calls, and one stays free
		s.conns, s.slots = conns, slots{
			shared: make(chan struct{}, shared), calls: make(chan struct{}, 1), open: make(chan struct{}, max(s.MaxOpenBranches-shared, 0)),
		}
	}
	return s.slots, true
}

// TakeWorkSlot waits until a call that runs new work may use a connection.
func (s *Shares) TakeWorkSlot(ctx context.Context) (release func(), err error) {
	if slots, bounded := s.current(); bounded {
		return takeSlot(ctx, slots.calls, slots.shared)
	}
	return func() {}, nil
}

// TakeOpenSlot waits until an open branch may hold a connection.
func (s *Shares) TakeOpenSlot(ctx context.Context) (release func(), err error) {
	if slots, bounded := s.current(); bounded {
		return takeSlot(ctx, slots.open, slots.shared)
	}
	return func() {}, nil
}

// slots are semaphores.
type slots struct{ shared, calls, open chan struct{} }

// takeSlot acquires one of two semaphores, and prefers own.
func takeSlot(ctx context.Context, own, shared chan struct{}) (release func(), err error) {
	taken := own
	select {
	case own <- struct{}{}:
	default:
		select {
		case own <- struct{}{}:
		case shared <- struct{}{}:
			taken = shared
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: no database connection is free: %w", protocol.ErrOverloaded, ctx.Err())
		}
	}
	return func() { <-taken }, nil
}

package participant

import (
	"context"
	"fmt"
	"sync"
)

// poolShares keeps one connection of a bounded pool away from work that may wait for a prepared branch. Otherwise
// such work could take every connection, and the commit or rollback that it waits for would queue behind it.
//
// Calls and open branches compete for the shared slots. Calls have one more that open branches cannot take, because
// the client of an open branch may be waiting for them. Open branches have extra slots only if the pool is too small
// for MaxOpenBranches. In that case no connection may be left; see suspend.go.
type poolShares struct {
	mu    sync.Mutex
	conns int // the size of the pool that slots was made for
	slots poolSlots
}

// poolSlots are semaphores.
type poolSlots struct{ shared, calls, open chan struct{} }

// poolSize returns the number of connections that the participant can get, or 0 if there is no limit.
func (cfg *Config) poolSize() int {
	conns := maxOpenConns(cfg.DB)
	if cfg.PoolSize > 0 && (conns == 0 || cfg.PoolSize < conns) {
		return cfg.PoolSize
	}
	return conns
}

// current returns the slots, or false if they are not needed. The service may resize its pool at any time.
func (s *poolShares) current(cfg *Config) (poolSlots, bool) {
	conns := cfg.poolSize()
	if conns <= 0 || cfg.Dialect.singleWriter { // a call waits for the writer before it takes a connection
		return poolSlots{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if conns != s.conns {
		shared := conns - 2 // one is the calls' own, and one stays free
		if cfg.Dialect.mysql {
			shared-- // the reserved connection
		}
		shared = max(shared, 0)
		s.conns, s.slots = conns, poolSlots{
			shared: make(chan struct{}, shared), calls: make(chan struct{}, 1), open: make(chan struct{}, max(cfg.MaxOpenBranches-shared, 0)),
		}
	}
	return s.slots, true
}

// takeCallSlot waits until c may use a connection. Calls that run no new work need no slot, and an open branch has
// its own. A reservation takes one only if it runs alone.
func (p *Participant) takeCallSlot(ctx context.Context, c *Call) (release func(), err error) {
	works := c.Phase == PhaseDo || c.Phase == PhaseUndo ||
		c.Phase == PhasePrepare && len(c.Operations) > 0 && c.reservation == nil && !p.open.has(c) && (p.prepared == nil || !p.prepared.holds(c))
	if works {
		return p.takeWorkSlot(ctx)
	}
	return func() {}, nil
}

func (p *Participant) takeWorkSlot(ctx context.Context) (release func(), err error) {
	if slots, bounded := p.shares.current(&p.cfg); bounded {
		return takeSlot(ctx, slots.calls, slots.shared)
	}
	return func() {}, nil
}

// takeOpenSlot waits until an open branch may hold a connection.
func (p *Participant) takeOpenSlot(ctx context.Context) (release func(), err error) {
	if slots, bounded := p.shares.current(&p.cfg); bounded {
		return takeSlot(ctx, slots.open, slots.shared)
	}
	return func() {}, nil
}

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
			return nil, fmt.Errorf("%w: no database connection is free: %w", ErrOverloaded, ctx.Err())
		}
	}
	return func() { <-taken }, nil
}

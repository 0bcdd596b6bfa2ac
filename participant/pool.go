package participant

import (
	"context"

	"github.com/assent-tx/assent/participant/internal/pool"
)

// poolSize returns the number of connections that the participant can get, or 0 if there is no limit.
func (cfg *Config) poolSize() int {
	conns := pool.MaxOpenConns(cfg.DB)
	if cfg.PoolSize > 0 && (conns == 0 || cfg.PoolSize < conns) {
		return cfg.PoolSize
	}
	return conns
}

// newShares returns the shares of the participant's pool.
func (cfg *Config) newShares() *pool.Shares {
	shares := &pool.Shares{Size: cfg.poolSize, MaxOpenBranches: cfg.MaxOpenBranches, Reserved: cfg.Dialect.spec.ReservedConns}
	if cfg.Dialect.spec.SingleWriter { // a call waits for the writer before it takes a connection
		shares.Size = func() int { return 0 }
	}
	return shares
}

// takeCallSlot waits until c may use a connection. Calls that run no new work need no slot, and an open branch has its
// own slot. A reservation takes a slot only if it runs outside a group; see Prepare.
func (p *Participant) takeCallSlot(ctx context.Context, c *Call) (release func(), err error) {
	if c.Phase == PhaseDo && p.decisions != nil { // a check releases locks, so it must not queue behind work
		return func() {}, nil
	}
	works := c.Phase == PhaseDo || c.Phase == PhaseUndo ||
		c.Phase == PhasePrepare && len(c.Operations) > 0 && c.reservation == nil && !p.open.has(c) && !p.branches.Holds(keyOf(c))
	if works {
		return p.shares.TakeWorkSlot(ctx)
	}
	return func() {}, nil
}

// mayOverflow returns a context in which a call of the given phase may open a connection beyond the pool's limit. It
// returns ctx unchanged if the database or the pool does not allow that.
func (p *Participant) mayOverflow(ctx context.Context, phase Phase) context.Context {
	if p.branches.Dialect.SingleWriter || p.cfg.PoolSize > 0 {
		return ctx
	}
	var l pool.Lane
	switch phase {
	case PhaseExecute:
		l = pool.ExecuteLane
	case PhasePrepare, PhaseDo, PhaseUndo:
		l = pool.WorkLane
	default:
		l = pool.FinishLane
	}
	return pool.WithLane(ctx, p.cfg.DB, l)
}

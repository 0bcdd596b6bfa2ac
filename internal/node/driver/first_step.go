package driver

import (
	"context"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// openWithStep begins a transaction together with its first step, which adds own branches. It waits until the step's locks
// are held, and returns the branches' tickets. If the transaction aborts first, it has none.
func (d *Driver) openWithStep(ctx context.Context, c txn.Open, s *wire.Step, lookup shard.KeyLookup) (wire.Transaction, *reason.Error) {
	c.Digest = stepDigest(s, sortedLocks)
	return d.withRegistry(ctx, s.Services, func(reg *registry) (wire.Transaction, *reason.Error) {
		ev := d.openEvent(&c, lookup)
		ev.HasStep = true
		if plan, refused := d.planner(reg).step(c.ID, s); refused == nil {
			planned := c
			planned.Step = plan.record
			planned.Step.Digest = c.Digest
			ev.Begin, ev.Locks = txn.AppendOpen(nil, &planned), plan.record.Locks
			ev.Demand = d.withTurns(stepDemand(plan.record))
			ev.Demand.TimeoutMs = c.TimeoutMs // a client that waits for its locks is not idle
		} else if refused = d.unlessBegun(ctx, c.ID, refused); refused != nil {
			return wire.Transaction{}, refused
		}
		rep := d.home(c.ID).do(ctx, ev.Token, ev, &shard.Cancel{ID: c.ID})
		t, err := d.computed(&rep)
		if err == nil && rep.View != nil {
			t.Tickets, t.StepResults = t.StepResults, nil
			d.addBranchTickets(reg, rep.View, t.Tickets)
		}
		return d.orArchived(ctx, c.ID, t, err, archivedBegin(nil))
	})
}

package postgres

import (
	"context"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/participant"
)

// The methods here receive the coordinator's calls, and choose the path that each takes. See the package comment.

// Prepare implements participant.Resource.
func (d *database) Prepare(ctx context.Context, c *participant.Call) (participant.Vote, error) {
	if v, reserves, err := d.reservations.Prepare(ctx, c); reserves {
		d.resetPoolOnStandby(err)
		return v, err
	}
	return participant.Carry(ctx, d.Participant, c, func(ctx context.Context) (participant.Vote, error) { return d.prepare(ctx, c) })
}

func (d *database) prepare(ctx context.Context, c *participant.Call) (participant.Vote, error) {
	if script, ok := d.worker.SDK.Script(c); ok {
		if work, ok := d.plainWork(ctx, c); ok {
			done, timeout := d.prepareInOneTrip(ctx, &script, work)
			if done {
				d.worker.SDK.Prepared(c)
				d.metrics.Voted("yes")
				d.metrics.fast.Inc()
				return participant.Vote{Vote: "yes"}, nil
			}
			if timeout != nil {
				ctx = context.WithValue(ctx, timeoutKey{}, timeout)
			}
			d.metrics.slow.Inc()
		}
	}
	v, err := d.Participant.Prepare(ctx, c)
	d.resetPoolOnStandby(err)
	return v, err
}

// ServeBatch implements agentlink.BatchServer.
func (d *database) ServeBatch(ctx context.Context, calls []sqlagent.Batched) {
	d.reservations.ServeBatch(ctx, calls)
}

// Execute handles the calls that run operations before the prepare.
func (d *database) Execute(ctx context.Context, c *participant.Call) (participant.Execution, error) {
	x, err := d.Participant.Execute(ctx, c)
	d.resetPoolOnStandby(err)
	d.metrics.Executed(&x, err)
	return x, err
}

// Finish implements participant.Resource.
func (d *database) Finish(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
	return d.reservations.Decide(ctx, c, d.finish)
}

func (d *database) finish(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
	if sql, ok := d.worker.SDK.CommitScript(c); ok && d.commit(ctx, sql) {
		return participant.OutcomeCommitted, nil
	}
	o, err := d.reservations.Finish(ctx, c)
	d.resetPoolOnStandby(err)
	if err != nil && d.stallChecks.Allow() {
		d.endStalledSessions(ctx, stalledAfter)
	}
	return o, err
}

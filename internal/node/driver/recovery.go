package driver

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/node/recovery"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Recovery returns a page of the recovery list: the transactions that an operator must deal with because of a hazard,
// an orphaned branch or a lost commit. This node must lead shard 0.
func (d *Driver) Recovery(ctx context.Context, q wire.RecoveryQuery) (wire.RecoveryPage, error) {
	source := d.recoverySource()
	if err := d.lead(ctx, 0, func(sh *shard.Shard) { source.RestartedMs = sh.State().RestartedMs() }); err != nil {
		return wire.RecoveryPage{}, err
	}
	if d.Shard(0).Held {
		return wire.RecoveryPage{}, reason.New(reason.ClusterHeld, "release it first: assent cluster release",
			"the restored cluster calls no service while it is paused")
	}
	return source.List(ctx, q)
}

func (d *Driver) recoverySource() *recovery.Source {
	source := &recovery.Source{
		Sweep: d.SweepReport(), Transactions: d.leaders().Transactions, Transaction: d.sweepHost.Transaction,
		ReadRecords: d.readRecords, ReadOperations: d.verifier.ReadOperations, Uncompared: d.verifier.Uncompared,
	}
	for _, e := range d.registry.Load().byName.Scan {
		source.Services = append(source.Services, e.service)
	}
	return source
}

func (d *Driver) readRecords(ctx context.Context, service *txn.Service, wanted []lostcommits.RecordRef) ([]evidence.State, error) {
	if d.Shard(0).Held {
		return nil, errors.New(clusterPaused)
	}
	return d.verifier.ReadRecords(ctx, service, wanted)
}

// EndAuditedOrphan ends an orphaned branch for an operator, after recording the request in the audit trail. This node
// must lead the transaction's home shard.
func (d *Driver) EndAuditedOrphan(ctx context.Context, q wire.AuditedOrphan) (bool, error) {
	b := q.ListedBranch
	id, err := parseID(b.Transaction)
	if err != nil {
		return false, err
	}
	e := d.registry.Load().find(b.Service)
	if e == nil {
		return false, unknownError(b.Service)
	}
	b.Generation = e.service.Generation
	if err := d.auditRepair(ctx, id, rm.Printable(q.Detail, txn.MaxMessageBytes), q.Reason); err != nil {
		return false, err
	}
	defer d.sweepHost.requestSweep(b.Service) // sweep again, so that the status stops reporting the orphan
	if _, err := d.EndOrphan(ctx, b); err != nil {
		// Return only the error's general cause. The service's full error text may quote data that the caller must not see.
		return false, reason.New(reason.OutcomeUnknown, "repeat the request; if a reservation's statements fail, use: assent txn repair",
			"service %q has not ended branch %d: %s", b.Service, b.Branch, wire.Redact(err.Error()))
	}
	return true, nil
}

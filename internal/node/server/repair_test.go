package server

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func (f *fake) RepairReservation(ctx context.Context, q wire.Repair) (wire.Repaired, error) {
	r, err := f.RetryBranch(ctx, q.ID, q.Branch)
	return wire.Repaired{Transaction: r.Transaction, Result: wire.RepairUnknown, Error: r.Error}, err
}

func (r *recorder) RepairReservation(_ context.Context, q wire.Repair) (wire.Repaired, error) {
	t := wire.Transaction{ID: q.ID, State: "committing"}
	return wire.Repaired{Transaction: t, Result: wire.RepairUnknown, Error: "status 503"}, r.record("RepairReservation", q)
}

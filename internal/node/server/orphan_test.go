package server

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func (f *fake) CheckOrphan(ctx context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	_, err := f.Transaction(ctx, q.ID)
	return wire.OrphanCheck{Ruling: localcommit.NoRuling}, err
}

func (r *recorder) CheckOrphan(_ context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	check := wire.OrphanCheck{Ruling: localcommit.MustWait, Cause: wire.OrphanUnchecked, Service: q.DecidedBy, Error: "status 503"}
	return check, r.record("CheckOrphan", q)
}

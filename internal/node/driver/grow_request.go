package driver

import (
	"context"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// TryGrow splits a copy of shard 0's state as GROW would, and returns the size of all seeds on disk. This node must lead.
// The split runs outside the shard's loop, so transactions continue.
func (d *Driver) TryGrow(ctx context.Context, grow txn.Grow) (seedBytes uint64, err error) {
	var capture *txn.Capture
	var rejection *reason.Error
	err = d.lead(ctx, 0, func(sh *shard.Shard) {
		if rejection = sh.State().CheckGrow(grow); rejection == nil {
			capture = sh.State().Capture()
		}
	})
	if err != nil {
		return 0, err
	}
	if rejection != nil {
		return 0, rejection
	}
	sizes, err := capture.TryGrow(grow.Shards)
	for _, size := range sizes.SeedBytes {
		seedBytes += uint64(size)
	}
	return seedBytes, err
}

// Grow proposes GROW, and returns once the record is applied. This node must lead.
func (d *Driver) Grow(ctx context.Context, grow txn.Grow) error {
	return d.administer(ctx, func(t shard.Token) shard.Event { return &shard.Grow{Token: t, Grow: grow} })
}

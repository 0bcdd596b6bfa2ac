package server

import (
	"context"

	"github.com/assent-tx/assent/internal/findings"
)

// Snapshot is the one that all callers share, as this one may see it.
func (g *guard) Snapshot(ctx context.Context) (*findings.Snapshot, error) {
	c, err := g.allow(ctx, "ListServices")
	if err != nil {
		return nil, err
	}
	return g.snapshots.Get().Redacted(c.redactedText), nil
}

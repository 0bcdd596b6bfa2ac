package postgres

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant"
)

// Repair implements agentlink.Repairer.
func (d *database) Repair(ctx context.Context, c *participant.Call, request outcome.Repair) (string, error) {
	return d.reservations.Repair(ctx, c, request)
}

// Describe implements agentlink.Repairer.
func (d *database) Describe(ctx context.Context, c *participant.Call) ([]string, error) {
	return d.reservations.Describe(ctx, c)
}

package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/driver"
)

// turnsCall never reaches a node that is too old to know it, because a rate can be declared only once every member
// supports log level 16.
var turnsCall = driverCall("turns", (*driver.Driver).LendTurns)

// LendTurns implements driver.Peers.
func (c *Cluster) LendTurns(ctx context.Context, q driver.TurnRequest) (flow.Loan, error) {
	return turnsCall.at(ctx, c, q.Shard, q)
}

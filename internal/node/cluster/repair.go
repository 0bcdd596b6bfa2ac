package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var repairCall = driverCall("repair-reservation", (*driver.Driver).RepairReservation).clientWrite()

// RepairReservation has an agent end a reservation with its current statements, or with none.
func (c *Cluster) RepairReservation(ctx context.Context, q wire.Repair) (wire.Repaired, error) {
	return repairCall.atHome(ctx, c, q.ID, q)
}

package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var repairCall = driverCall("repair-reservation", (*driver.Driver).RepairReservation).clientWrite()

// RepairReservation makes an agent end a reservation whose confirm or cancel keeps failing. The agent runs the SQL
// statements from its current operations file, or no statements if q.Discard is set.
func (c *Cluster) RepairReservation(ctx context.Context, q wire.Repair) (wire.Repaired, error) {
	return repairCall.atHome(ctx, c, q.ID, q)
}

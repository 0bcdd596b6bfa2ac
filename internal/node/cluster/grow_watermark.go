package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/node/driver"
)

var watermarkCall = driverCall("watermark", (*driver.Driver).WatermarkAt)

// WatermarkAt implements driver.Peers.
func (c *Cluster) WatermarkAt(ctx context.Context, shard uint32) (driver.WatermarkReport, error) {
	return watermarkCall.lookUpAt(ctx, c, shard, shard)
}

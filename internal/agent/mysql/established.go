package mysql

import (
	"context"
	"database/sql/driver"
	"sync/atomic"
)

// countingConnector counts the attempts to connect that are in progress.
type countingConnector struct {
	driver.Connector
	connecting atomic.Int32
}

// Connect implements driver.Connector.
func (c *countingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c.connecting.Add(1)
	defer c.connecting.Add(-1)
	return c.Connector.Connect(ctx)
}

// established counts the connections of d.db. database/sql also counts those that the server has yet to accept.
func (d *database) established() int {
	return d.db.Stats().OpenConnections - int(d.connector.connecting.Load())
}

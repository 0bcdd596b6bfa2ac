package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

func (d *database) sparePool() sqlagent.Pool {
	direct := func() bool { return false } // a proxy cannot be detected
	return sqlagent.Pool{DB: d.db, Established: d.established, CloseIdle: d.closeIdle, Disconnect: disconnect, Direct: direct}
}

func disconnect(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // makes database/sql close the connection
}

func (d *database) closeIdle(keep int) {
	stats := d.db.Stats()
	d.db.SetMaxIdleConns(keep - stats.InUse)
	d.db.SetMaxIdleConns(stats.MaxOpenConnections)
}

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

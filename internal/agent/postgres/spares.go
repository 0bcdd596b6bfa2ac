package postgres

import (
	"context"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

func (d *database) sparePool() sqlagent.Pool {
	return sqlagent.Pool{DB: d.db, Established: d.established, CloseIdle: d.closeIdle, Direct: func() bool { return !d.pooler.inUse.Load() }}
}

// established counts the pool's connections, without those that the server has yet to accept.
func (d *database) established() int {
	stat := d.pool.Stat()
	return int(stat.AcquiredConns() + stat.IdleConns())
}

func (d *database) closeIdle(keep int) {
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	surplus := d.established() - keep
	for i, conn := range d.pool.AcquireAllIdle(ctx) {
		if i < surplus {
			_ = conn.Conn().Close(ctx) // the pool discards a closed connection, whatever the error
		}
		conn.Release()
	}
}

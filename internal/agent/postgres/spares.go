package postgres

import (
	"context"
	"database/sql"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

func (d *database) sparePool() sqlagent.Pool {
	direct := func() bool { return !d.pooler.inUse.Load() }
	return sqlagent.Pool{DB: d.db, Established: d.established, CloseIdle: d.closeIdle, Disconnect: disconnect, Direct: direct}
}

// disconnect closes a connection at once. The pool takes an open one back in the background, so closeIdle could miss it.
func disconnect(conn *sql.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	_ = conn.Raw(func(raw any) error { // the pool discards a closed connection, whatever the error
		return raw.(driverConn).Conn.Conn().Close(ctx) //nolint:forcetypeassert // connector returns no other type
	})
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

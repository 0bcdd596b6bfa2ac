package postgres

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// Only the check releases the keys of a local commit. If the agent shares a pooler's pool with the application, the
// transactions that wait for those keys can hold every server connection. This file detects that. It never cancels a
// check, which would lose its place in the pooler's queue.

const (
	// starvedAfter is how long a check, and then a ping, must wait before the pool counts as exhausted.
	starvedAfter = time.Second
	// starvationKept outlasts the pauses between stalls, and between the coordinator's sweeps.
	starvationKept = 10 * time.Minute
)

// poolerWatch is what the agent knows about a pooler between it and the server.
type poolerWatch struct {
	requestSweep func(context.Context)

	settings  customSettings
	inUse     atomic.Bool // as of the latest connection
	warning   sync.Once
	pinging   atomic.Bool
	starvedAt atomic.Pointer[time.Time]
}

func (w *poolerWatch) afterConnect(ctx context.Context, conn *pgx.Conn) error {
	w.inUse.Store(conn.PgConn().CustomData()[throughPooler] != nil)
	watchSharedSession(ctx, conn.PgConn(), &w.settings)
	return nil
}

// watchCheck observes one check until done is called. Every agent can check, so only one that does gets the warning.
func (d *database) watchCheck(ctx context.Context) (done func()) {
	if !d.pooler.inUse.Load() {
		return func() {}
	}
	d.pooler.warning.Do(func() {
		d.log.Warn("this agent checks local commits through a pooler: connect it directly, or give it a pool of its own, " +
			"or the application's transactions can take every server connection while they wait for a check")
	})
	ctx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(starvedAfter, func() { d.detectStarvation(ctx) })
	return func() {
		timer.Stop()
		cancel()
	}
}

// detectStarvation tells an exhausted pool from a check that waits for something else, such as a standby.
func (d *database) detectStarvation(ctx context.Context) {
	own := d.pool.Stat()
	if own.AcquiredConns() >= own.MaxConns() || d.pooler.pinging.Swap(true) {
		return
	}
	defer d.pooler.pinging.Store(false)
	within, cancel := context.WithTimeout(ctx, starvedAfter)
	defer cancel()
	_, err := d.pool.Exec(within, `SELECT 1`)
	if err == nil || !errors.Is(within.Err(), context.DeadlineExceeded) {
		return
	}
	known := d.ChecksStarved()
	d.pooler.starvedAt.Store(new(time.Now()))
	if !known {
		d.log.Warn("the check of a local commit gets no server connection from the pooler: " +
			"connect the agent directly, or give it a pool of its own")
		d.pooler.requestSweep(ctx)
	}
}

// ChecksStarved is included in the listing of prepared branches.
func (d *database) ChecksStarved() bool {
	at := d.pooler.starvedAt.Load()
	return at != nil && time.Since(*at) < starvationKept
}

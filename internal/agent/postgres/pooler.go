package postgres

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// The keys of a local commit stay locked until the agent has checked that commit. If the agent shares a pooler's pool
// with the application, the transactions that wait for those keys can hold every server connection. This file detects
// such starvation. It never cancels a check, which would lose its place in the pooler's queue.

const (
	// starvedAfter is how long a check, and then a ping, must wait before the pool counts as exhausted.
	starvedAfter = time.Second
	// starvationKept is how long starvation is reported after it was last seen. It is longer than the pauses between
	// stalls, and between the coordinator's sweeps.
	starvationKept = 10 * time.Minute
)

// poolerWatch is what the agent knows about a pooler between it and the server.
type poolerWatch struct {
	requestSweep func(context.Context)

	settings  customSettings
	inUse     atomic.Bool // the latest connection went through a pooler
	warning   sync.Once
	pinging   atomic.Bool
	starvedAt atomic.Pointer[time.Time]
}

func (w *poolerWatch) afterConnect(ctx context.Context, conn *pgx.Conn) error {
	w.inUse.Store(stateOf(conn.PgConn()).throughPooler)
	watchSharedSession(ctx, conn.PgConn(), &w.settings)
	return nil
}

// watchCheck observes one check of a local commit until done is called. Every agent is able to check, so the warning
// about the pooler is logged at the first check rather than at startup.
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

// detectStarvation finds out whether a check is slow because the pooler has no free server connection. The check could
// also be waiting for something else, such as a standby.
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

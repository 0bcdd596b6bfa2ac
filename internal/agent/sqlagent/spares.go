package sqlagent

import (
	"context"
	"database/sql"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// keptConnections is how many established connections open branches always leave to prepares and decisions.
	keptConnections = 4
	// readySpares is how many unused spares the pool grows to have. More would take connections from the server's other clients.
	readySpares = 2
	// growTimeout bounds how long growing the pool keeps its idle connections from calls.
	growTimeout = 2 * time.Second
	// growPause follows a failure to grow the pool. The server probably has no room.
	growPause = 5 * time.Second
	// shrinkAfter is how long the pool keeps unused spares. The server's other clients may need them.
	shrinkAfter = 2 * time.Second
)

// Spares decides whether the pool has a connection for a branch beyond the limit on open branches. The participant asks
// only for the oldest transaction; see participant/open_limit.go.
//
// Only established connections count. The server or the role may allow fewer connections than --max-connections, and if
// open branches took them all, no transaction could commit. Spares therefore grows the pool in the background, and the
// branch opens when the coordinator retries its call.
type Spares struct {
	pool    Pool
	size    int // --max-connections
	limit   int // on open branches
	enabled func() bool
	log     *slog.Logger

	asked   atomic.Bool  // Has was called in the current period of shrinkAfter
	open    atomic.Int64 // the argument of the latest such call
	wanted  chan int     // capacity 1: the size to which the pool should grow
	stop    context.CancelFunc
	growing sync.WaitGroup
}

// Pool is what Spares needs of an agent's pool.
type Pool struct {
	DB          *sql.DB
	Established func() int      // counts the connections, without those that are still connecting
	CloseIdle   func(keep int)  // closes idle connections until only keep connections remain
	Disconnect  func(*sql.Conn) // ends a connection's session, so that the pool cannot keep it
	// Direct reports whether each connection is known to have its own session at the server. A pooler may have far fewer
	// sessions than clients.
	Direct func() bool
}

// StartSpares returns the Spares of a pool. The settings must come from WithDefaults.
func (s *Sessions) StartSpares(pool Pool, log *slog.Logger) *Spares {
	ctx, stop := context.WithCancel(context.Background())
	defaultLimit, allowed := s.defaultBranchLimit, s.AllowSpareBranches
	p := &Spares{
		pool: pool, size: s.MaxConnections, limit: s.MaxOpenBranches, log: log, wanted: make(chan int, 1), stop: stop,
		enabled: func() bool { return defaultLimit && (allowed || pool.Direct()) },
	}
	p.growing.Go(func() { p.run(ctx) })
	return p
}

// Has reports whether one more branch may open beside those that are open. It does not block.
func (p *Spares) Has(open int) bool {
	needed := open + 1 + keptConnections
	if !p.enabled() || needed > p.size {
		return false
	}
	p.asked.Store(true)
	p.open.Store(int64(open))
	established := p.pool.Established()
	if wanted := min(needed+readySpares, p.size); established < wanted {
		select {
		case p.wanted <- wanted:
		default:
		}
	}
	return established >= needed
}

// run grows the pool while spares are wanted, and then returns it to its earlier size.
func (p *Spares) run(ctx context.Context) {
	var earlierSize int
	var shrink <-chan time.Time // nil unless the pool has grown
	for {
		select {
		case <-ctx.Done():
			return
		case size := <-p.wanted:
			if shrink == nil {
				earlierSize, shrink = p.pool.Established(), time.After(shrinkAfter)
			}
			p.growOrPause(ctx, size, earlierSize)
		case <-shrink:
			if p.asked.Swap(false) || p.pool.DB.Stats().InUse > p.limit {
				shrink = time.After(shrinkAfter)
				continue
			}
			p.pool.CloseIdle(earlierSize)
			shrink = nil
		}
	}
}

func (p *Spares) growOrPause(ctx context.Context, size, earlierSize int) {
	err := p.grow(ctx, size, earlierSize)
	if err == nil || ctx.Err() != nil {
		return
	}
	p.log.Warn("failed to open a spare connection for the oldest transaction: "+
		"let the database accept --max-connections connections from this agent", "connections", p.pool.Established(), "error", err)
	select {
	case <-ctx.Done():
	case <-time.After(growPause):
	}
}

// grow establishes connections until the pool has size of them. A pool connects only when it has no idle connection, so
// grow holds those meanwhile.
//
// If the server rejects a connection, its other clients cannot connect either. grow then gives back the connections that
// it has added in vain. After a timeout it keeps them, so that a slow server's pool grows over several attempts.
func (p *Spares) grow(ctx context.Context, size, earlierSize int) error {
	ctx, cancel := context.WithTimeout(ctx, growTimeout)
	defer cancel()
	var held []*sql.Conn
	for p.pool.Established() < size {
		conn, err := p.pool.DB.Conn(ctx)
		if err != nil {
			if ctx.Err() == nil {
				p.disconnectSurplus(held, earlierSize)
			}
			return err
		}
		defer conn.Close()
		held = append(held, conn)
	}
	return nil
}

// disconnectSurplus shrinks the pool towards its earlier size. It leaves the connections that a spare branch needs.
func (p *Spares) disconnectSurplus(held []*sql.Conn, earlierSize int) {
	established, open := p.pool.Established(), int(p.open.Load())
	keep := earlierSize
	switch withNext := open + 1 + keptConnections; {
	case established >= withNext:
		keep = max(keep, withNext)
	case open > p.limit:
		keep = max(keep, open+keptConnections)
	}
	for i, conn := range held {
		if i < established-keep {
			p.pool.Disconnect(conn)
		}
	}
}

// Close stops growing the pool. p may be nil.
func (p *Spares) Close() {
	if p != nil {
		p.stop()
		p.growing.Wait()
	}
}

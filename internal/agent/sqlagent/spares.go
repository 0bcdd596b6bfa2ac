package sqlagent

import (
	"context"
	"database/sql"
	"log/slog"
	"sync"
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
)

// Spares decides whether the pool has a connection for a branch beyond the limit on open branches. The participant asks
// only for the oldest transaction; see participant/open_limit.go.
//
// Only established connections count. The server or the role may allow fewer connections than --max-connections, and if
// open branches took them all, no transaction could commit. Spares therefore grows the pool in the background, and the
// branch opens when the coordinator retries its call.
type Spares struct {
	db          *sql.DB
	size        int // --max-connections
	established func() int
	enabled     func() bool
	log         *slog.Logger

	wanted  chan int // capacity 1: the size to which the pool should grow
	stop    context.CancelFunc
	growing sync.WaitGroup
}

// StartSpares returns the Spares of db's pool. The settings must come from WithDefaults. established counts the pool's
// connections, without those that are still connecting. direct reports whether each of them is known to have its own
// session at the server. A pooler may have far fewer sessions than clients.
func (s *Sessions) StartSpares(db *sql.DB, established func() int, direct func() bool, log *slog.Logger) *Spares {
	ctx, stop := context.WithCancel(context.Background())
	defaultLimit, allowed := s.defaultBranchLimit, s.AllowSpareBranches
	p := &Spares{
		db: db, size: s.MaxConnections, established: established, log: log, wanted: make(chan int, 1), stop: stop,
		enabled: func() bool { return defaultLimit && (allowed || direct()) },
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
	established := p.established()
	if wanted := min(needed+readySpares, p.size); established < wanted {
		select {
		case p.wanted <- wanted:
		default:
		}
	}
	return established >= needed
}

func (p *Spares) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case size := <-p.wanted:
			if err := p.grow(ctx, size); err != nil && ctx.Err() == nil {
				p.log.Warn("failed to open a spare connection for the oldest transaction: "+
					"let the database accept --max-connections connections from this agent", "connections", p.established(), "error", err)
				select {
				case <-ctx.Done():
				case <-time.After(growPause):
				}
			}
		}
	}
}

// grow establishes connections until the pool has size of them. A pool connects only when it has no idle connection, so
// grow holds those meanwhile.
func (p *Spares) grow(ctx context.Context, size int) error {
	ctx, cancel := context.WithTimeout(ctx, growTimeout)
	defer cancel()
	for p.established() < size {
		conn, err := p.db.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
	}
	return nil
}

// Close stops growing the pool. p may be nil.
func (p *Spares) Close() {
	if p != nil {
		p.stop()
		p.growing.Wait()
	}
}

// Package listen bounds the connections of several listeners together, so that clients which
// only hold some do not use up the files of the process.
//
//	accept -> is there a place? -> served
//	              no: connections that are idle are closed, the quietest first;
//	                  until there is a place the new one waits, and those behind it in the system's queue
//
// A connection with a request under way is never closed here.
package listen

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Config of a Limit.
type Config struct {
	Name string // what the connections are of, in the log
	Max  int
	Hint string // what raises Max

	// Unused is how long a connection may say nothing after it was accepted, and Idle how long
	// after that, before it is closed for another one. Zero Idle: for ever.
	Unused, Idle time.Duration
	Logger       *slog.Logger
}

// Limit is shared by the listeners that it was asked for.
type Limit struct {
	cfg   Config
	epoch time.Time
	freed chan struct{} // has something when a place may have become free

	mu     sync.Mutex
	conns  map[*Conn]struct{}
	warned time.Time
}

// New makes a limit.
func New(cfg Config) *Limit {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.Max = max(cfg.Max, 1)
	return &Limit{cfg: cfg, epoch: time.Now(), freed: make(chan struct{}, 1), conns: map[*Conn]struct{}{}}
}

// Max is how many connections there may be.
func (l *Limit) Max() int { return l.cfg.Max }

// Open is how many there are.
func (l *Limit) Open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.conns)
}

func (l *Limit) now() int64 { return int64(time.Since(l.epoch)) }

// Listener accepts within the limit.
func (l *Limit) Listener(inner net.Listener) net.Listener {
	return &listener{Listener: inner, limit: l, closed: make(chan struct{})}
}

type listener struct {
	net.Listener
	limit  *Limit
	closed chan struct{}
	once   sync.Once
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// Accept returns a *Conn.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &Conn{Conn: raw, limit: l.limit}
	c.open, c.end = context.WithCancel(context.Background())
	c.heard.Store(l.limit.now())
	for !l.limit.take(c) {
		again := time.NewTimer(lookEvery)
		select {
		case <-l.limit.freed:
		case <-again.C: // one may have become idle
		case <-l.closed:
			again.Stop()
			_ = c.Close()
			return nil, net.ErrClosed
		}
		again.Stop()
	}
	return c, nil
}

const (
	lookEvery = 50 * time.Millisecond
	warnEvery = time.Minute
	// atOnce is the part of the connections that is closed when one place is needed: others
	// will be, soon.
	atOnce = 32
)

// take gives a connection a place, if there is one or can be made.
func (l *Limit) take(c *Conn) bool {
	l.mu.Lock()
	var idle []*Conn
	if len(l.conns) >= l.cfg.Max {
		idle = l.idle()
		l.warn(len(idle))
	}
	for _, i := range idle {
		delete(l.conns, i)
	}
	taken := len(l.conns) < l.cfg.Max
	if taken {
		l.conns[c] = struct{}{}
	}
	l.mu.Unlock()
	for _, i := range idle {
		_ = i.Close() // its server sees that
	}
	return taken
}

// idle are connections to be closed: first those that never were used, then by their silence.
func (l *Limit) idle() []*Conn {
	now := l.now()
	type quiet struct {
		conn   *Conn
		unused bool
		heard  int64
	}
	var list []quiet
	for c := range l.conns {
		heard, used := c.heard.Load(), c.used.Load()
		patience := l.cfg.Unused
		if used {
			patience = l.cfg.Idle
		}
		if c.busy.Load() == 0 && patience > 0 && now-heard >= int64(patience) {
			list = append(list, quiet{c, !used, heard})
		}
	}
	slices.SortFunc(list, func(a, b quiet) int {
		if a.unused != b.unused {
			if a.unused {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.heard, b.heard)
	})
	var out []*Conn
	for _, q := range list[:min(len(list), 1+l.cfg.Max/atOnce)] {
		out = append(out, q.conn)
	}
	return out
}

func (l *Limit) warn(idle int) {
	if now := time.Now(); now.Sub(l.warned) >= warnEvery {
		l.warned = now
		l.cfg.Logger.Warn("no more connections are accepted: idle ones are closed for new ones, which wait until then", "of", l.cfg.Name, "limit", l.cfg.Max, "closed", idle, "hint", l.cfg.Hint)
	}
}

// Conn is an accepted connection.
type Conn struct {
	net.Conn
	limit *Limit
	heard atomic.Int64 // when something was read last, or it was accepted
	used  atomic.Bool  // something was read
	busy  atomic.Int64 // requests under way
	once  sync.Once
	open  context.Context //nolint:containedctx // until Close
	end   context.CancelFunc
}

// AfterClose runs f when the connection is closed, unless stop is called before.
func (c *Conn) AfterClose(f func()) (stop func() bool) { return context.AfterFunc(c.open, f) }

// Begin and End frame a request.
func (c *Conn) Begin() { c.busy.Add(1) }

// End is described with Begin.
func (c *Conn) End() {
	c.heard.Store(c.limit.now())
	c.busy.Add(-1)
}

func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.heard.Store(c.limit.now())
		if !c.used.Load() {
			c.used.Store(true)
		}
	}
	return n, err
}

// Close gives the place back.
func (c *Conn) Close() error {
	c.once.Do(func() {
		c.end()
		c.limit.mu.Lock()
		delete(c.limit.conns, c)
		c.limit.mu.Unlock()
		select {
		case c.limit.freed <- struct{}{}:
		default:
		}
	})
	return c.Conn.Close()
}

// CloseWrite tells the other side that nothing more comes, if the connection can.
func (c *Conn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// address tells who is served which connection it is of.
type address struct {
	net.Addr
	conn *Conn
}

// RemoteAddr leads to the connection again: see Of.
func (c *Conn) RemoteAddr() net.Addr { return address{c.Conn.RemoteAddr(), c} }

// Of is the connection whose remote address that is; nil: none of a Limit.
func Of(remote net.Addr) *Conn {
	if a, ok := remote.(address); ok {
		return a.conn
	}
	return nil
}

// Package listen limits the total number of connections of several listeners, so that clients which merely
// hold connections open cannot exhaust the process's file descriptors.
//
//	accept -> below the limit? -> served
//	              no: idle connections are closed, longest silent first;
//	                  the new one waits for a slot, and later ones wait in the kernel's backlog
//
// This package never closes a connection that has a request in flight.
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

// Config configures a Limit.
type Config struct {
	Name string // describes the connections in log messages
	Max  int
	Hint string // how to raise Max, for log messages

	// Unused and Idle are how long a connection must be silent before it may be closed to make room. Unused
	// applies until its first byte is read, and Idle after that. An Idle of 0 means never.
	Unused, Idle time.Duration
	Logger       *slog.Logger
}

// Limit is a connection limit that is shared by all listeners created from it.
type Limit struct {
	cfg   Config
	epoch time.Time
	freed chan struct{} // signaled when a slot may have become free

	mu     sync.Mutex
	conns  map[*Conn]struct{}
	warned time.Time
}

// New returns a Limit.
func New(cfg Config) *Limit {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.Max = max(cfg.Max, 1)
	return &Limit{cfg: cfg, epoch: time.Now(), freed: make(chan struct{}, 1), conns: map[*Conn]struct{}{}}
}

// Max returns the maximum number of connections.
func (l *Limit) Max() int { return l.cfg.Max }

// Open returns the number of open connections.
func (l *Limit) Open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.conns)
}

func (l *Limit) now() int64 { return int64(time.Since(l.epoch)) }

// Listener wraps inner so that its connections count against the limit.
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
	c.lastActive.Store(l.limit.now())
	for !l.limit.acquire(c) {
		again := time.NewTimer(checkInterval)
		select {
		case <-l.limit.freed:
		case <-again.C: // a connection may have become idle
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
	checkInterval = 50 * time.Millisecond
	warnInterval  = time.Minute
	// evictionDivisor sets the share of connections (1/evictionDivisor) that is closed when one slot is needed, because more
	// slots are likely to be needed soon.
	evictionDivisor = 32
)

// acquire assigns c a slot, closing idle connections if necessary. It reports whether it succeeded.
func (l *Limit) acquire(c *Conn) bool {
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
		_ = i.Close() // its server notices the close
	}
	return taken
}

// idle selects the connections to close: first those that were never used, then the longest silent.
func (l *Limit) idle() []*Conn {
	now := l.now()
	type candidate struct {
		conn       *Conn
		unused     bool
		lastActive int64
	}
	var list []candidate
	for c := range l.conns {
		lastActive, used := c.lastActive.Load(), c.used.Load()
		timeout := l.cfg.Unused
		if used {
			timeout = l.cfg.Idle
		}
		if c.busy.Load() == 0 && timeout > 0 && now-lastActive >= int64(timeout) {
			list = append(list, candidate{c, !used, lastActive})
		}
	}
	slices.SortFunc(list, func(a, b candidate) int {
		if a.unused != b.unused {
			if a.unused {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.lastActive, b.lastActive)
	})
	var out []*Conn
	for _, q := range list[:min(len(list), 1+l.cfg.Max/evictionDivisor)] {
		out = append(out, q.conn)
	}
	return out
}

func (l *Limit) warn(idle int) {
	if now := time.Now(); now.Sub(l.warned) >= warnInterval {
		l.warned = now
		l.cfg.Logger.Warn("connection limit reached: new connections wait until idle ones are closed",
			"of", l.cfg.Name, "limit", l.cfg.Max, "closed", idle, "hint", l.cfg.Hint)
	}
}

// Conn is an accepted connection.
type Conn struct {
	net.Conn
	limit      *Limit
	lastActive atomic.Int64 // time of the last read, end of a request, or accept
	used       atomic.Bool  // at least one byte has been read
	busy       atomic.Int64 // requests in flight
	once       sync.Once
	open       context.Context //nolint:containedctx // canceled by Close
	end        context.CancelFunc
}

// AfterClose runs f when the connection is closed, unless stop is called first.
func (c *Conn) AfterClose(f func()) (stop func() bool) { return context.AfterFunc(c.open, f) }

// Begin marks the start of a request. The limit does not close the connection until the matching End.
func (c *Conn) Begin() { c.busy.Add(1) }

// End marks the end of a request.
func (c *Conn) End() {
	c.lastActive.Store(c.limit.now())
	c.busy.Add(-1)
}

func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.lastActive.Store(c.limit.now())
		if !c.used.Load() {
			c.used.Store(true)
		}
	}
	return n, err
}

// Close closes the connection and releases its slot.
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

// CloseWrite shuts down the writing side, if the underlying connection supports that.
func (c *Conn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// address is a remote address that also carries its connection, so that handlers can find it.
type address struct {
	net.Addr
	conn *Conn
}

// RemoteAddr returns an address from which Of can recover the connection.
func (c *Conn) RemoteAddr() net.Addr { return address{c.Conn.RemoteAddr(), c} }

// Of returns the connection with the given remote address, or nil if it does not belong to a Limit.
func Of(remote net.Addr) *Conn {
	if a, ok := remote.(address); ok {
		return a.conn
	}
	return nil
}

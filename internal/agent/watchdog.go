package agent

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	watchdogTick = 500 * time.Millisecond
	// ProbeAfter is how long an SQL server may take to respond before the agent looks for another primary.
	ProbeAfter = 2 * time.Second
)

// Watchdog closes an agent's connections to a server that has been replaced. A machine that hangs or loses power does
// not close its connections. Without a Watchdog, a pool would discover the dead connections one timeout at a time. The
// zero value is ready to use.
type Watchdog struct {
	mu      sync.Mutex
	sockets map[net.Conn]*socket // by the result of Track
	primary string               // the latest argument of Reached

	stop    context.CancelFunc
	running sync.WaitGroup
}

// socket is a connection that knows whether it is waiting for a response.
type socket struct {
	net.Conn
	untrack func()
	server  string // empty until Reached; guarded by Watchdog.mu

	// The socket is waiting for a response only if both flags are set. One flag is not enough, because some requests
	// get no response, and some drivers read ahead.
	sent, reading atomic.Bool
	waited        atomic.Int64 // ticks since the last response
}

// systemSocket lets drivers check whether the server has closed an idle connection.
type systemSocket struct {
	*socket
	syscall.Conn
}

func (s *socket) Write(p []byte) (int, error) {
	s.sent.Store(true)
	return s.Conn.Write(p)
}

func (s *socket) Read(p []byte) (int, error) {
	s.reading.Store(true)
	n, err := s.Conn.Read(p)
	s.reading.Store(false)
	s.sent.Store(false)
	s.waited.Store(0)
	return n, err
}

func (s *socket) Close() error {
	s.untrack()
	return s.Conn.Close()
}

// Track watches conn until it is closed. Use the returned connection in place of conn.
func (w *Watchdog) Track(conn net.Conn) net.Conn {
	s := &socket{Conn: conn}
	var tracked net.Conn = s
	if system, ok := conn.(syscall.Conn); ok {
		tracked = &systemSocket{s, system}
	}
	s.untrack = func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.sockets, tracked)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sockets == nil {
		w.sockets = make(map[net.Conn]*socket)
	}
	w.sockets[tracked] = s
	return tracked
}

// Reached records that a new connection from Track leads to a writable server with the given id. If the id differs from
// the id in the previous call, Reached closes the connections to all other servers.
func (w *Watchdog) Reached(conn net.Conn, server string) {
	w.mu.Lock()
	if s := w.sockets[conn]; s != nil {
		s.server = server
	}
	changed := w.primary != server
	w.primary = server
	w.mu.Unlock()
	if changed {
		w.closeIf(func(s *socket) bool { return s.server != "" && s.server != server })
	}
}

// CloseAll closes all connections.
func (w *Watchdog) CloseAll() { w.closeIf(func(*socket) bool { return true }) }

func (w *Watchdog) closeIf(matches func(*socket) bool) {
	var list []*socket
	w.mu.Lock()
	for _, s := range w.sockets {
		if matches(s) {
			list = append(list, s)
		}
	}
	w.mu.Unlock()
	for _, s := range list {
		_ = s.Close() // the code that is using the connection gets an error
	}
}

// Start watches the connections in the background until Stop is called. While any request has had no response for
// longer than patience, the watchdog calls onSilence repeatedly. After the primary has changed, the watchdog requests a
// sweep, because branches that were already committed may be prepared again on the new primary.
func (w *Watchdog) Start(ctx context.Context, env *Environment, patience time.Duration, onSilence func(context.Context)) {
	ctx, w.stop = context.WithCancel(context.WithoutCancel(ctx))
	w.running.Go(func() {
		known := ""
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(watchdogTick):
			}
			primary, longest := w.tick()
			if longest > patience {
				onSilence(ctx)
			}
			if known != "" && primary != known {
				env.Logger.Warn("the database has restarted or moved to another server", "service", env.Service)
				env.RequestSweep(ctx)
			}
			known = primary
		}
	})
}

// tick adds one tick to the wait of each unanswered request. It returns the current primary and the longest wait.
func (w *Watchdog) tick() (primary string, longest time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.sockets {
		if s.sent.Load() && s.reading.Load() {
			longest = max(longest, time.Duration(s.waited.Add(1))*watchdogTick)
		}
	}
	return w.primary, longest
}

// Stop ends what Start has begun, if anything.
func (w *Watchdog) Stop() {
	if w.stop != nil {
		w.stop()
	}
	w.running.Wait()
}

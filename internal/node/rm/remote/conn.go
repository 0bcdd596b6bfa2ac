package remote

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
)

// Limits on one response, and on what the pool retains.
const (
	maxHeaderBytes     = 64 << 10 // per response, including any preceding 1xx responses
	maxBytesPerByte    = 20       // wire bytes per body byte in the smallest chunks that net/http accepts
	connReadBytes      = 4 << 10
	connWriteBytes     = 4 << 10
	maxHosts           = 16 << 10 // hosts with idle connections
	sweepsPerIdleLimit = 4
)

// pool keeps connections to participants and sends requests over them. Each connection carries one
// request at a time, which the calling goroutine writes and reads itself. http.Transport starts two
// goroutines per connection and passes every request through both, which costs a two-core coordinator
// a third of its throughput. The pool speaks HTTP/1.1 and does not follow redirects.
type pool struct {
	cfg    Config
	dialer net.Dialer
	names  *discovery.Names // a DNS lookup may outlast one attempt
	forget context.CancelFunc
	tls    *tls.Config
	turns  *turns

	mu     sync.Mutex // guards the fields below; never held during I/O
	closed bool
	idle   map[string][]*conn // by scheme and address, most recently used last
	open   map[*conn]struct{} // idle or in use, to be closed by close
	sweep  *time.Timer        // runs while there are idle connections
}

// conn is one connection. The goroutine that took it from the pool owns it.
type conn struct {
	link
	host string // its key in pool.idle
	name string // the dialed host name; empty with a proxy
	left int    // bytes that may still be read; guards against endless headers
	br   *bufio.Reader
	bw   *bufio.Writer
	used time.Time // when it became idle

	certificate expiry.Certificate // the service's
}

// link is an established connection with its TLS and proxy layers.
type link struct {
	net.Conn           // raw, or TLS over it
	raw       net.Conn // the underlying socket
	records   *records // between raw and TLS; nil without TLS
	tunneled  *records // below the service's TLS, if that runs inside the TLS of a proxy; otherwise nil
	forwarder *url.URL // the proxy that reads and forwards each request; nil if direct or in a tunnel
}

var errHeaderTooLarge = fmt.Errorf("the response header is over the limit of %d bytes", maxHeaderBytes)

// Read implements io.Reader for br.
func (c *conn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		return 0, errHeaderTooLarge
	}
	n, err := c.link.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

func newPool(cfg Config) *pool {
	t := cfg.TLS.Clone()
	if t == nil {
		t = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	t.NextProtos = []string{"http/1.1"}
	t.DynamicRecordSizingDisabled = true // a part of a call is of no use to its service
	ctx, forget := context.WithCancel(context.Background())
	return &pool{
		cfg: cfg, dialer: newDialer(cfg), names: discovery.NewNames(ctx, cfg.Lookup), forget: forget, tls: t,
		turns: newTurns(max(runtime.GOMAXPROCS(0)/2, 1)), // leaves threads for the rest of the node
		idle:  make(map[string][]*conn), open: make(map[*conn]struct{}),
	}
}

// attempt controls the deadline of a request. It is a queue.Attempt, or a batch of them. Take is called before each
// write of the request.
type attempt interface {
	Deadline() time.Time
	Take(queue.Deadliner) error
	Leave()
}

// roundTrip sends req, whose body is in memory, and returns once the response header has arrived. If
// the participant closes an idle connection just as the request is written, the request is resent once
// on a new connection; the participant contract allows duplicate calls. Nothing else is resent, so that
// a call that crashes a participant is not repeated over every idle connection in turn.
//
// Reads and writes fail after the attempt's deadline. ctx cancels only the dial.
func (p *pool) roundTrip(ctx context.Context, try attempt, req *outgoing) (*response, error) {
	c := p.take(req.url)
	if c == nil && req.url.Scheme == "https" {
		if err := p.awaitAdmission(ctx, try); err != nil {
			return nil, err
		}
		c = p.take(req.url) // another call may have released a connection meanwhile
	}
	var broken *brokenBeforeResponseError // the error of the first send
	if c != nil {
		a, err := p.exchange(c, req, try)
		if err == nil {
			return a, nil
		}
		if !errors.As(err, &broken) || ctx.Err() != nil {
			return nil, err
		}
		p.dropIdle(c.host) // the other idle connections are at least as old
	}
	ctx, cancel := context.WithDeadline(ctx, try.Deadline())
	defer cancel()
	c, err := p.dial(ctx, req.url)
	switch {
	case err != nil && broken != nil: // the request may have been delivered, so this must not look like a dial error
		return nil, fmt.Errorf("%w, and then: %v", broken, err) //nolint:errorlint // on purpose: see neverConnected
	case err != nil:
		return nil, err
	}
	a, err := p.exchange(c, req, try)
	if err == nil {
		a.resent = broken != nil
	}
	return a, err
}

// awaitAdmission waits until the node has CPU time for another handshake. Its error satisfies neverConnected.
func (p *pool) awaitAdmission(ctx context.Context, try attempt) error {
	ctx, cancel := context.WithDeadline(ctx, try.Deadline())
	defer cancel()
	if err := p.turns.admit(ctx); err != nil {
		return &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("TLS: this node is busy with other handshakes: %w", err)}
	}
	return nil
}

// brokenBeforeResponseError means that the connection ended before the first byte of a response.
type brokenBeforeResponseError struct{ err error }

func (e *brokenBeforeResponseError) Error() string { return e.err.Error() }
func (e *brokenBeforeResponseError) Unwrap() error { return e.err }

// exchange sends req over c. The attempt controls c's deadline until try.Leave is called.
func (p *pool) exchange(c *conn, req *outgoing, try attempt) (*response, error) {
	fail := func(err error) (*response, error) {
		try.Leave()
		p.drop(c)
		return nil, err
	}
	if err := try.Take(c); err != nil {
		return fail(&brokenBeforeResponseError{err})
	}
	begun := time.Now()
	writeErr := write(c.bw, req, c.forwarder)
	if writeErr == nil {
		writeErr = c.bw.Flush()
	}
	// A participant may reject the request and close the connection before reading all of it. Its
	// response then takes precedence over the write error.
	c.left = maxHeaderBytes
	if _, err := c.br.Peek(1); err != nil {
		if writeErr != nil && !deniesCertificate(err) {
			err = writeErr
		}
		if isTimeout(err) {
			p.suspect(c, begun)
			return fail(err)
		}
		return fail(&brokenBeforeResponseError{err})
	}
	a, err := c.readResponse()
	if err != nil {
		return fail(err)
	}
	a.conn, a.pool, a.last = c, p, a.last || writeErr != nil
	c.left = maxBytesPerByte*rm.MaxResponseBytes + maxHeaderBytes // the body's reader enforces the exact limit
	return a, nil
}

// release returns the connection to the pool. The body must have been read completely.
func (a *response) release() {
	c, p := a.conn, a.pool
	if a.last || c.br.Buffered() > 0 { // unsolicited bytes
		p.drop(c)
		return
	}
	c.used = time.Now()
	p.mu.Lock()
	list := p.idle[c.host]
	if p.closed || len(list) >= p.cfg.MaxIdleConns || list == nil && len(p.idle) >= maxHosts {
		p.mu.Unlock()
		p.drop(c)
		return
	}
	p.idle[c.host] = append(list, c)
	if p.sweep == nil {
		p.sweep = time.AfterFunc(p.cfg.IdleConnTimeout/sweepsPerIdleLimit, p.sweepIdle)
	}
	p.mu.Unlock()
}

// drop closes the connection, for a response that was not read completely.
func (a *response) drop() { a.pool.drop(a.conn) }

func (p *pool) drop(c *conn) {
	p.mu.Lock()
	delete(p.open, c)
	p.mu.Unlock()
	_ = c.raw.Close() // everything needed has been read
}

func hostKey(u *url.URL) string {
	if u.Scheme == "https" {
		return "https " + u.Host
	}
	return u.Host
}

// take returns the most recently used idle connection, or nil. It discards connections that the
// participant has closed or on which it has sent unsolicited data.
func (p *pool) take(u *url.URL) *conn {
	host := hostKey(u)
	for {
		p.mu.Lock()
		list := p.idle[host]
		if len(list) == 0 {
			p.mu.Unlock()
			return nil
		}
		c := list[len(list)-1]
		list[len(list)-1] = nil
		list = list[:len(list)-1]
		if len(list) == 0 {
			delete(p.idle, host)
		} else {
			p.idle[host] = list
		}
		p.mu.Unlock()
		if time.Since(c.used) < p.cfg.IdleConnTimeout && c.quiet() {
			return c
		}
		p.drop(c)
	}
}

func (p *pool) dropIdle(host string) {
	p.mu.Lock()
	list := p.idle[host]
	delete(p.idle, host)
	p.mu.Unlock()
	for _, c := range list {
		p.drop(c)
	}
}

// suspect handles a request on c that timed out. Unless the remote machine has responded to another
// request since sent, it may be dead, and each idle connection to it would cost a full timeout. Those
// connections are closed, and the host name's other addresses are preferred from now on.
func (p *pool) suspect(c *conn, sent time.Time) {
	machine := c.raw.RemoteAddr().String()
	var old, others []*conn
	p.mu.Lock()
	for _, o := range p.idle[c.host] {
		switch {
		case o.raw.RemoteAddr().String() != machine:
			others = append(others, o)
		case o.used.After(sent):
			p.mu.Unlock()
			return
		default:
			old = append(old, o)
		}
	}
	if len(others) == 0 {
		delete(p.idle, c.host)
	} else {
		p.idle[c.host] = others
	}
	p.mu.Unlock()
	for _, o := range old {
		p.drop(o)
	}
	if address, _, err := net.SplitHostPort(machine); err == nil {
		p.names.Avoid(c.name, address)
	}
}

// sweepIdle closes the connections that have been idle for too long.
func (p *pool) sweepIdle() {
	p.mu.Lock()
	var old []*conn
	for host, list := range p.idle {
		n := 0 // oldest first
		for n < len(list) && time.Since(list[n].used) >= p.cfg.IdleConnTimeout {
			n++
		}
		old = append(old, list[:n]...)
		if n == len(list) {
			delete(p.idle, host)
		} else if n > 0 {
			p.idle[host] = append([]*conn(nil), list[n:]...)
		}
	}
	if p.closed || len(p.idle) == 0 {
		p.sweep = nil
	} else {
		p.sweep.Reset(p.cfg.IdleConnTimeout / sweepsPerIdleLimit)
	}
	p.mu.Unlock()
	for _, c := range old {
		p.drop(c)
	}
}

var errPoolClosed = errors.New("the coordinator is shutting down")

func portOf(u *url.URL) string {
	switch port := u.Port(); {
	case port != "":
		return port
	case usesTLS(u):
		return "443"
	}
	return "80"
}

// dial returns a new connection for u. Every error satisfies neverConnected.
func (p *pool) dial(ctx context.Context, u *url.URL) (*conn, error) {
	host, err := asciiHost(u.Hostname())
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	proxy, err := p.proxyFor(u)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	c := &conn{host: hostKey(u)}
	var made *link
	if proxy == nil {
		c.name = host
		made, err = p.connect(ctx, &p.dialer, u, host)
	} else {
		made, err = p.connectVia(ctx, proxy, u, host)
	}
	if err != nil {
		if !neverConnected(err) {
			err = &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
		return nil, err
	}
	c.link, c.certificate = *made, certificateOf(made, u)
	c.br, c.bw = bufio.NewReaderSize(c, connReadBytes), bufio.NewWriterSize(made, connWriteBytes)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		_ = c.raw.Close()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errPoolClosed}
	}
	p.open[c] = struct{}{}
	return c, nil
}

// connect connects to one of the addresses of u. name is u's host name in ASCII. A machine that accepts
// the connection and then stays silent counts as failed too, which the TLS handshake detects here.
func (p *pool) connect(ctx context.Context, dialer *net.Dialer, u *url.URL, name string) (*link, error) {
	made, err := p.names.Connect(ctx, "tcp", net.JoinHostPort(name, portOf(u)), func(ctx context.Context, address string) (net.Conn, error) {
		raw, err := dialer.DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		l := &link{Conn: raw, raw: raw}
		if usesTLS(u) {
			if err := p.handshake(ctx, l, u, name); err != nil {
				return nil, err
			}
		}
		return l, nil
	})
	if err != nil {
		return nil, err
	}
	return made.(*link), nil
}

// handshake adds a layer of TLS to l. It closes l if that fails.
func (p *pool) handshake(ctx context.Context, l *link, u *url.URL, name string) error {
	cfg := p.tls.Clone()
	if isGRPC(u) {
		cfg.NextProtos = []string{"h2"}
	}
	if cfg.ServerName == "" {
		cfg.ServerName = name
	}
	if p.cfg.Authorities != nil {
		cfg.RootCAs = p.cfg.Authorities()
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.DialTimeout)
	defer cancel()
	taker := &turnTaker{Conn: l.Conn, ctx: ctx, turns: p.turns}
	below := &records{Conn: taker}
	if l.records == nil {
		l.records = below
	} else {
		l.tunneled = below
	}
	t := tls.Client(below, cfg)
	l.Conn = t
	err := taker.take()
	if err == nil {
		err = t.HandshakeContext(ctx)
		taker.yield()
	}
	if err != nil {
		_ = l.raw.Close()
		return &net.OpError{Op: "dial", Net: "tcp", Addr: l.raw.RemoteAddr(), Err: explained(err, u)}
	}
	below.Conn = taker.Conn // calls take no turns
	return nil
}

// explained adds advice to a handshake error, if the fix is known.
func explained(err error, u *url.URL) error {
	var authority x509.UnknownAuthorityError
	var record tls.RecordHeaderError
	switch {
	case errors.As(err, &authority):
		return fmt.Errorf("TLS: pass the certificate's CA as --participant-ca: %w", err)
	case isGRPC(u) && strings.Contains(err.Error(), "no application protocol"):
		return fmt.Errorf("TLS: enable HTTP/2 on this port, because gRPC needs it: %w", err)
	case errors.As(err, &record):
		return fmt.Errorf("TLS: the service does not support it on this port, register it with %s: %w", strings.TrimSuffix(u.Scheme, "s"), err)
	}
	return fmt.Errorf("TLS: %w", err)
}

// close closes every connection, including those in use.
func (p *pool) close() {
	p.forget()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.sweep != nil {
		p.sweep.Stop()
	}
	for c := range p.open {
		_ = c.raw.Close()
	}
	clear(p.open)
	clear(p.idle)
}

func isTimeout(err error) bool {
	var t net.Error
	return errors.As(err, &t) && t.Timeout()
}

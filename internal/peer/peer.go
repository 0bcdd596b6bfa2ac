// Package peer is the one TCP port between the nodes of a cluster. A connection
// begins with a handshake that says who speaks to whom, in which cluster, and what for:
// the Raft messages of a shard, or calls.
//
//	dial -> TLS, if configured -> hello {cluster, from, to, kind, shard} -> answer -> raw bytes
//	                                kind raft: handed to the shard's listener
//	                                kind call: gRPC, one connection for all calls to a member
//
// Members are named by their ids, and dialled at the addresses that Config.Addresses has for
// them, so a member that moves stays the same. Connections of another cluster, or for
// another member, are refused: so an address is never more than a hint.
//
//	call.go     calls
//	reach.go    the way to a member that may be at one of several addresses
//	silence.go  members that take connections, or once did, and say nothing
//	tls.go      TLS, and nodes that have none yet
package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/assent-tx/assent/discovery"
)

// What a handshake came to.
var (
	// ErrRefused: the other side answered, and will not have this connection.
	ErrRefused = errors.New("refused by the other node")
	// ErrUnknownMember: no address is known.
	ErrUnknownMember = errors.New("no address is known for the member")
	// ErrClosed: this port was closed.
	ErrClosed = errors.New("port closed")
	// ErrSelf: an address is this port's own.
	ErrSelf = errors.New("it is this node itself that answers there")
)

const (
	magic            = "assent-peer-1\n"
	maxHelloBytes    = 4 << 10
	handshakeTimeout = 3 * time.Second
	maxConnections   = 4096 // accepted at one time
	acceptQueue      = 16   // of a shard, and of calls
)

// Config of a Port.
type Config struct {
	// Self is this member's id, Cluster the cluster's; both are asked at each handshake,
	// since a node that is new learns its cluster later ("": none yet).
	Self    string
	Cluster func() string
	// Addresses are where a member may be, the likeliest first.
	Addresses func(member string) []string
	// TLS of both directions; nil: plain TCP, for loopback and trusted networks.
	TLS *tls.Config
	// Authorities are asked at each handshake, instead of those in TLS; nil: those.
	Authorities func() *x509.CertPool
	// AcceptPlain: in spite of TLS, nodes that have none are answered and dialled.
	AcceptPlain bool
	// Lookup returns the addresses of a host name. Default: the system's resolver.
	Lookup func(ctx context.Context, host string) ([]string, error)
	Logger *slog.Logger
}

// Port is the listener and what dials others.
type Port struct {
	cfg      Config
	listener net.Listener
	calls    *queue
	server   *grpc.Server
	names    *discovery.Names
	begun    time.Time

	mu      sync.Mutex
	shards  map[uint32]*queue
	clients map[string]*grpc.ClientConn
	conns   map[*conn]struct{}   // accepted or dialled
	said    map[string]time.Time // complaints about certificates
	dialled map[string]dialled   // by member
	closed  bool

	ctx  context.Context //nolint:containedctx // ends what is under way at Close
	stop context.CancelFunc
	wg   sync.WaitGroup
}

type hello struct {
	Cluster string `json:"cluster"` // "": not part of one yet
	From    string `json:"from"`
	To      string `json:"to"`   // "": whoever listens there
	Kind    string `json:"kind"` // raft, call
	Shard   uint32 `json:"shard,omitempty"`
	// Fallback: the caller has TLS, and does without because its handshake was hung up on.
	Fallback bool `json:"fallback,omitempty"`
}

type answer struct {
	Error   string `json:"error,omitempty"`
	Cluster string `json:"cluster"`
	Member  string `json:"member"`
}

const (
	kindRaft = "raft"
	kindCall = "call"
)

// New makes a port that listens; Serve answers. Handlers are added between the two.
func New(listener net.Listener, cfg Config) *Port {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	p := &Port{
		cfg: cfg, listener: listener, shards: map[uint32]*queue{}, clients: map[string]*grpc.ClientConn{}, conns: map[*conn]struct{}{},
		said: map[string]time.Time{}, dialled: map[string]dialled{}, begun: time.Now(),
	}
	p.ctx, p.stop = context.WithCancel(context.Background())
	p.names = discovery.NewNames(p.ctx, cfg.Lookup)
	p.calls = p.newQueue()
	p.server = newServer()
	return p
}

// Addr is where it listens.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// Serve starts to answer.
func (p *Port) Serve() {
	p.wg.Go(func() { _ = p.server.Serve(p.calls) }) // it ends with the queue
	p.wg.Go(p.accept)
	p.wg.Go(p.listenForSilence)
}

// Close ends every connection and returns when nothing runs any more.
func (p *Port) Close() {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return
	}
	p.closed = true
	clients, conns := p.clients, p.conns
	p.clients, p.conns = nil, nil
	p.mu.Unlock()
	p.stop()
	_ = p.listener.Close()
	for _, c := range clients {
		_ = c.Close()
	}
	for c := range conns {
		_ = c.Close()
	}
	p.server.Stop()
	p.wg.Wait()
}

func (p *Port) accept() {
	places := make(chan struct{}, maxConnections)
	for {
		c, err := p.listener.Accept()
		if err != nil {
			select {
			case <-p.ctx.Done():
				return
			case <-time.After(50 * time.Millisecond): // out of file descriptors, say
				continue
			}
		}
		select {
		case places <- struct{}{}:
		default:
			_ = c.Close()
			continue
		}
		p.wg.Go(func() {
			if err := p.welcome(c, func() { <-places }); err != nil {
				p.complain(hostOf(c.RemoteAddr()), err)
				p.cfg.Logger.Debug("a connection between nodes was refused", "from", c.RemoteAddr().String(), "error", err)
			}
		})
	}
}

// welcome takes the hello of a connection and hands it on; left runs when it is closed.
func (p *Port) welcome(raw net.Conn, left func()) (err error) {
	c, err := p.answerTLS(raw)
	if err != nil {
		_ = raw.Close()
		left()
		return err
	}
	t := p.newConn(c, left)
	defer func() {
		if err != nil {
			_ = t.Close()
		}
	}()
	if !p.track(t) {
		return ErrClosed
	}
	if err := c.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	var h hello
	if err := readFrame(c, &h); err != nil {
		return err
	}
	t.member, t.cluster = h.From, h.Cluster
	if secured, ok := c.(*tls.Conn); ok {
		t.authenticated = len(secured.ConnectionState().VerifiedChains) > 0
	}
	to, refusal := p.route(&h)
	if err := writeFrame(c, answer{Error: refusal, Cluster: p.cfg.Cluster(), Member: p.cfg.Self}); err != nil {
		return err
	}
	if refusal != "" {
		return fmt.Errorf("%w: %s", ErrRefused, refusal)
	}
	if err := c.SetDeadline(time.Time{}); err != nil {
		return err
	}
	select {
	case to.conns <- t:
		return nil
	case <-p.ctx.Done():
		return ErrClosed
	}
}

func (p *Port) route(h *hello) (*queue, string) {
	stranger := p.stranger(h.Cluster)
	switch {
	case h.To != "" && h.To != p.cfg.Self:
		return nil, fmt.Sprintf("this is member %s, not %s", p.cfg.Self, h.To)
	case h.Cluster != "" && stranger && p.cfg.Cluster() != "":
		return nil, fmt.Sprintf("this is a node of cluster %s, not of %s", p.cfg.Cluster(), h.Cluster)
	case h.Fallback && p.cfg.TLS != nil: // it was restarted between the two tries
		return nil, "this node speaks TLS, too"
	case h.Kind == kindCall:
		return p.calls, ""
	case h.Kind != kindRaft:
		return nil, fmt.Sprintf("connections of kind %.20q are not known here", h.Kind)
	case stranger:
		return nil, "a node that is not part of the cluster has no log to talk about"
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.shards[h.Shard]
	if q == nil {
		return nil, fmt.Sprintf("there is no shard %d here", h.Shard)
	}
	return q, ""
}

// stranger reports whether who names this cluster is not of this node's.
func (p *Port) stranger(cluster string) bool { return cluster == "" || cluster != p.cfg.Cluster() }

// connect dials an address, and says hello. ctx ends that, not the connection. Of a name that several
// nodes have, each is tried, so that any of them is found by it; this one is not meant.
func (p *Port) connect(ctx context.Context, address string, h hello) (*conn, error) {
	c, err := p.names.Connect(ctx, "tcp", address, func(ctx context.Context, to string) (net.Conn, error) {
		c, err := p.greet(ctx, address, to, h)
		if p.cfg.AcceptPlain && hungUp(err) {
			plain := h
			plain.Fallback = true
			c, err = p.greet(ctx, address, to, plain)
		}
		if err != nil {
			return nil, err // and no nil pointer in an interface
		}
		return c, nil
	})
	if err != nil {
		return nil, err
	}
	return c.(*conn), nil //nolint:forcetypeassert // greet's
}

// greet connects to one of the addresses that the host in address has.
func (p *Port) greet(ctx context.Context, address, to string, h hello) (*conn, error) {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", to)
	if err != nil {
		return nil, err
	}
	c := raw
	if p.cfg.TLS != nil && !h.Fallback {
		host, _, _ := net.SplitHostPort(address)
		config := p.tlsConfig()
		if config.ServerName == "" {
			config.ServerName = host
		}
		c = tls.Client(raw, config)
	}
	t := p.newConn(c, func() {})
	t.member, t.address, t.calls = h.To, address, h.Kind == kindCall
	if !p.track(t) {
		return nil, ErrClosed
	}
	deadline, ok := ctx.Deadline()
	if limit := time.Now().Add(handshakeTimeout); !ok || limit.Before(deadline) {
		deadline = limit
	}
	var a answer
	err = c.SetDeadline(deadline)
	given := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })
	if err == nil {
		err = writeFrame(c, h)
	}
	if err == nil {
		err = readFrame(c, &a)
	}
	if err == nil && a.Error != "" {
		err = fmt.Errorf("%w: %s", ErrRefused, a.Error)
	}
	if err == nil && a.Member == p.cfg.Self {
		err = ErrSelf
	}
	if !given() && err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = c.SetDeadline(time.Time{})
	}
	if err != nil {
		_ = t.Close()
		p.complain(strings.TrimPrefix(h.To+" at "+address, " at "), err)
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	return t, nil
}

func (p *Port) track(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		_ = c.Conn.Close()
		return false
	}
	p.conns[c] = struct{}{}
	return true
}

// Listener accepts what members dial for a shard's log.
func (p *Port) Listener(shard uint32) net.Listener {
	q := p.newQueue()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shards[shard] = q
	return q
}

// Dial connects to a member's shard.
func (p *Port) Dial(member string, shard uint32, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	return p.reach(ctx, hello{Cluster: p.cfg.Cluster(), From: p.cfg.Self, To: member, Kind: kindRaft, Shard: shard})
}

// Caller is who made a call.
type Caller struct {
	Member   string
	Stranger bool // not of this cluster, or this node has none yet
	// Host is the address that he speaks from; empty where nobody could be dialled by it, since
	// certificates name other ones.
	Host string
}

// conn is a connection after its handshake, or in it.
type conn struct {
	net.Conn
	port *Port
	left func()
	once sync.Once

	authenticated bool // of an accepted one: by a certificate

	member  string       // at the other end, as he says
	cluster string       // likewise, of an accepted one
	address string       // of one that was dialled
	calls   bool         // likewise: it is for calls
	heard   atomic.Int64 // when something came last, since Port.begun
	limit   atomic.Int64 // until when its user waits for more, likewise
}

func (p *Port) newConn(c net.Conn, left func()) *conn {
	t := &conn{Conn: c, port: p, left: left}
	t.heard.Store(int64(time.Since(p.begun)))
	return t
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.heard.Store(int64(time.Since(c.port.begun)))
	}
	return n, err
}

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	c.limit.Store(int64(t.Sub(c.port.begun)))
	return c.Conn.SetDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.limit.Store(int64(t.Sub(c.port.begun)))
	return c.Conn.SetReadDeadline(t)
}

// limited reports whether somebody waits for something, and not for ever.
func (c *conn) limited() bool { return c.limit.Load() > int64(time.Since(c.port.begun)) }

func (c *conn) Close() error {
	c.once.Do(func() {
		c.port.mu.Lock()
		delete(c.port.conns, c)
		c.port.mu.Unlock()
		c.left()
	})
	return c.Conn.Close()
}

// callerAddr tells a handler who called.
type callerAddr struct {
	net.Addr
	conn *conn
}

// caller is asked at each call: a node may become part of the cluster meanwhile.
func (a callerAddr) caller() Caller {
	from := Caller{Member: a.conn.member, Stranger: a.conn.port.stranger(a.conn.cluster)}
	if a.conn.port.cfg.TLS == nil {
		from.Host = hostOf(a.Addr)
	}
	return from
}

func (c *conn) RemoteAddr() net.Addr { return callerAddr{c.Conn.RemoteAddr(), c} }

// queue is a listener that is handed its connections.
type queue struct {
	port  *Port
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (p *Port) newQueue() *queue {
	return &queue{port: p, conns: make(chan net.Conn, acceptQueue), done: make(chan struct{})}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.done:
	case <-q.port.ctx.Done():
	}
	return nil, net.ErrClosed
}

func (q *queue) Close() error {
	q.once.Do(func() { close(q.done) })
	return nil
}

func (q *queue) Addr() net.Addr { return q.port.listener.Addr() }

func writeFrame(w io.Writer, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	b := append([]byte(magic), 0, 0, 0, 0)
	binary.BigEndian.PutUint32(b[len(magic):], uint32(len(body)))
	_, err = w.Write(append(b, body...))
	return err
}

func readFrame(r io.Reader, v any) error {
	var head [len(magic) + 4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return fmt.Errorf("read the greeting: %w", err)
	}
	n := binary.BigEndian.Uint32(head[len(magic):])
	if string(head[:len(magic)]) != magic || n > maxHelloBytes {
		return errors.New("what came is no greeting of a node")
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return fmt.Errorf("read the greeting: %w", err)
	}
	if err := json.Unmarshal(body, v); err != nil {
		return fmt.Errorf("read the greeting: %w", err)
	}
	return nil
}

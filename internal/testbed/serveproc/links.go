package serveproc

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// Links is a fault-injecting network between nodes. Every connection to a node goes through a proxy, which
// identifies the dialing node from the handshake. Each direction between two nodes can therefore be
// stalled, cut or delayed without their cooperation. Nodes are identified by name.
type Links struct {
	mu           sync.Mutex
	changed      chan struct{} // closed and replaced when a link changes
	links        map[[2]string]Link
	ports        map[string]*proxyPort // by node
	conns        map[*proxiedConn]struct{}
	sent         map[string]int64 // bytes, by sending node
	closed       bool
	tlsConfigFor func(node string) (*tls.Config, error) // nil if the nodes do not use TLS
	wg           sync.WaitGroup
}

// Link is one direction between two nodes. The zero value lets everything through.
type Link struct {
	Held  bool          // stall data until released, as if lost packets were retransmitted later
	Cut   bool          // close existing connections and reject new ones, in both directions
	Delay time.Duration // added to each chunk of data
}

// proxiedConn is one connection through a proxy.
type proxiedConn struct {
	from, to string
	done     chan struct{}
	once     sync.Once
	ends     []net.Conn
}

func (p *proxiedConn) close() {
	p.once.Do(func() {
		close(p.done)
		for _, c := range p.ends {
			_ = c.Close()
		}
	})
}

// NewLinks makes a network without faults.
func NewLinks() *Links {
	return &Links{
		changed: make(chan struct{}),
		links:   map[[2]string]Link{},
		ports:   map[string]*proxyPort{},
		conns:   map[*proxiedConn]struct{}{},
		sent:    map[string]int64{},
	}
}

// Listen starts a proxy for the node that listens at address, and returns the address that other nodes
// should dial.
func (l *Links) Listen(node, address string) (string, error) {
	proxy, err := freeport.Address() // it must stay free while the proxy refuses connections
	if err != nil {
		return "", err
	}
	l.mu.Lock()
	l.ports[node] = &proxyPort{address: proxy, target: address}
	l.mu.Unlock()
	return proxy, l.accept(node)
}

// proxyPort is the listening side of a node's proxy.
type proxyPort struct {
	address, target string
	listener        net.Listener // nil while the proxy refuses connections
}

// accept makes a node's proxy accept connections, unless it already does.
func (l *Links) accept(node string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	port := l.ports[node]
	if port.listener != nil || l.closed {
		return nil
	}
	listener, err := net.Listen("tcp", port.address)
	if err != nil {
		return err
	}
	port.listener = listener
	l.wg.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			l.wg.Go(func() { l.proxy(c, node, port.target) })
		}
	})
	return nil
}

// refuse makes a node's proxy refuse connections, as the port of a dead process does. Otherwise the other nodes
// would never start an early election.
func (l *Links) refuse(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ports[node].close()
}

func (p *proxyPort) close() {
	if p.listener != nil {
		_ = p.listener.Close()
		p.listener = nil
	}
}

// useTLS makes the proxies terminate TLS, so that they can read the handshake. A proxy presents to each
// of the two nodes the other's certificate.
func (l *Links) useTLS(tlsConfigFor func(node string) (*tls.Config, error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tlsConfigFor = tlsConfigFor
}

// as wraps c in TLS with the node's certificate, if TLS is in use. side is tls.Server or tls.Client.
func (l *Links) as(node string, c net.Conn, side func(net.Conn, *tls.Config) *tls.Conn) (net.Conn, error) {
	l.mu.Lock()
	tlsConfigFor := l.tlsConfigFor
	l.mu.Unlock()
	if tlsConfigFor == nil {
		return c, nil
	}
	config, err := tlsConfigFor(node)
	if err != nil {
		return nil, err
	}
	// Nodes without a leader dial each other at every election, and one process makes all those handshakes.
	// If it falls behind, they all time out. With the race detector, P-256 costs a third of the default.
	config = config.Clone()
	config.CurvePreferences = []tls.CurveID{tls.CurveP256}
	return side(c, config), nil
}

// Set configures the link from one node to another.
func (l *Links) Set(from, to string, link Link) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.links[[2]string{from, to}] = link
	l.wakeLocked()
}

// SentBytes returns how much a node has sent to the other nodes, without the headers of TCP and TLS.
func (l *Links) SentBytes(node string) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sent[node]
}

// Heal removes all faults.
func (l *Links) Heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.links)
	l.wakeLocked()
}

func (l *Links) wakeLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
	for p := range l.conns {
		if l.links[[2]string{p.from, p.to}].Cut || l.links[[2]string{p.to, p.from}].Cut {
			p.close()
		}
	}
}

// Close closes all proxies and connections, and waits for their goroutines.
func (l *Links) Close() {
	l.mu.Lock()
	l.closed = true
	for _, port := range l.ports {
		port.close()
	}
	for p := range l.conns {
		p.close()
	}
	l.mu.Unlock()
	l.wg.Wait()
}

// add tracks c as one end of p. If the link is cut or the network is closed, it closes both and returns
// false.
func (l *Links) add(p *proxiedConn, c net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.ends = append(p.ends, c)
	if l.closed || l.links[[2]string{p.from, p.to}].Cut || l.links[[2]string{p.to, p.from}].Cut {
		p.close()
		_ = c.Close() // p may have been closed before this end was added
		return false
	}
	l.conns[p] = struct{}{}
	return true
}

func (l *Links) drop(p *proxiedConn) {
	p.close()
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, p)
}

const handshakeTimeout = 5 * time.Second

func (l *Links) proxy(c net.Conn, to, address string) {
	p := &proxiedConn{to: to, done: make(chan struct{})}
	defer l.drop(p)
	if !l.add(p, c) || c.SetReadDeadline(time.Now().Add(handshakeTimeout)) != nil {
		return
	}
	c, err := l.as(to, c, tls.Server)
	if err != nil {
		return
	}
	handshake, from, err := readHandshake(c)
	if err != nil || c.SetReadDeadline(time.Time{}) != nil {
		return
	}
	l.mu.Lock()
	p.from = from
	l.mu.Unlock()
	if !l.awaitForward(p, from, to) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
	backend, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	cancel()
	if err != nil || !l.add(p, backend) {
		return
	}
	if backend, err = l.as(from, backend, tls.Client); err != nil {
		return
	}
	if _, err := backend.Write(handshake); err != nil {
		return
	}
	l.wg.Go(func() {
		l.copy(p, c, backend, to, from)
		p.close()
	})
	l.copy(p, backend, c, from, to)
}

// copy forwards the data that node from sends to node to, subject to the link's faults.
func (l *Links) copy(p *proxiedConn, into io.Writer, out io.Reader, from, to string) {
	buffer := make([]byte, 64<<10)
	for {
		n, err := out.Read(buffer)
		if n > 0 {
			l.mu.Lock()
			l.sent[from] += int64(n)
			l.mu.Unlock()
			if !l.awaitForward(p, from, to) {
				return
			}
			if _, err := into.Write(buffer[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// awaitForward waits until a chunk may be forwarded. It returns false if the link is cut or p is closed.
func (l *Links) awaitForward(p *proxiedConn, from, to string) bool {
	delayed := false
	for {
		l.mu.Lock()
		link, changed := l.links[[2]string{from, to}], l.changed
		l.mu.Unlock()
		var later <-chan time.Time
		switch {
		case link.Cut:
			return false
		case link.Held:
		case link.Delay > 0 && !delayed:
			later, changed, delayed = time.After(link.Delay), nil, true
		default:
			return true
		}
		select {
		case <-later:
		case <-changed:
		case <-p.done:
			return false
		}
	}
}

// readHandshake reads the handshake that starts a connection between nodes: 14 magic bytes, a 4-byte length,
// and JSON that identifies the dialing member.
func readHandshake(r io.Reader) (handshake []byte, from string, err error) {
	const head = 18
	var begin [head]byte
	if _, err := io.ReadFull(r, begin[:]); err != nil {
		return nil, "", err
	}
	n := binary.BigEndian.Uint32(begin[head-4:])
	if n > 1<<16 || !bytes.HasPrefix(begin[:], []byte("assent-peer-")) {
		return nil, "", fmt.Errorf("no greeting: %q", begin)
	}
	handshake = make([]byte, head+n)
	copy(handshake, begin[:])
	if _, err := io.ReadFull(r, handshake[head:]); err != nil {
		return nil, "", err
	}
	var h struct {
		From string `json:"from"`
	}
	err = json.Unmarshal(handshake[head:], &h)
	from, _, _ = strings.Cut(h.From, "@")
	return handshake, from, err
}

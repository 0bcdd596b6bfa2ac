// Package proxytest has a TCP proxy with which tests lose data and break connections.
package proxytest

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
)

// Verdict is what a proxy does with a chunk of data.
type Verdict int

// The verdicts of a Filter.
const (
	Forward Verdict = iota
	Discard         // lose the chunk, and keep the connection
	Cut             // lose the chunk, and close the connection
)

// Filter decides about each chunk that a proxy has read. It is called concurrently, and may block.
type Filter func(toServer bool, chunk []byte) Verdict

// Proxy forwards TCP connections to a server.
type Proxy struct {
	Address string

	running sync.WaitGroup
	mu      sync.Mutex
	server  string
	filter  Filter
	down    bool
	conns   map[net.Conn]struct{}
}

// New starts a proxy for the server at address. It is closed when the test ends.
func New(t testing.TB, address string) *Proxy {
	t.Helper()
	return Intercept(t, address, nil)
}

// Intercept starts a proxy that calls newFilter for each connection, and uses the result instead of the filter
// of SetFilter. The filter can write a chunk to server itself before it returns Cut. ctx ends with the connection.
func Intercept(t testing.TB, address string, newFilter func(ctx context.Context, server io.Writer) Filter) *Proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Address: listener.Addr().String(), server: address, conns: map[net.Conn]struct{}{}}
	p.running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			p.mu.Lock()
			target := p.server
			p.mu.Unlock()
			server, err := net.Dial("tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			p.running.Go(func() {
				ctx, cancel := context.WithCancel(context.Background())
				defer cancel()
				filter := p.sharedFilter
				if newFilter != nil {
					filter = newFilter(ctx, server)
				}
				var responses sync.WaitGroup
				responses.Go(func() { p.copy(client, server, false, filter) })
				p.copy(server, client, true, filter)
				responses.Wait()
			})
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		p.SetDown(true)
		p.running.Wait()
	})
	return p
}

// SetFilter replaces the filter. nil forwards everything.
func (p *Proxy) SetFilter(filter Filter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.filter = filter
}

// Redirect sends new connections to another server, as a virtual address does after a failover.
func (p *Proxy) Redirect(address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.server = address
}

// SetDown closes all connections, and all new ones until it is called with false.
func (p *Proxy) SetDown(down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.down = down
	if down {
		for c := range p.conns {
			_ = c.Close()
		}
	}
}

func (p *Proxy) sharedFilter(toServer bool, chunk []byte) Verdict {
	p.mu.Lock()
	filter := p.filter
	p.mu.Unlock()
	if filter == nil {
		return Forward
	}
	return filter(toServer, chunk)
}

func (p *Proxy) copy(to, from net.Conn, toServer bool, filter Filter) {
	p.mu.Lock()
	p.conns[from] = struct{}{}
	down := p.down
	p.mu.Unlock()
	defer func() {
		_, _ = from.Close(), to.Close()
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.conns, from)
	}()
	if down {
		return
	}
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		switch filter(toServer, buffer[:n]) {
		case Forward:
			if _, err := to.Write(buffer[:n]); err != nil {
				return
			}
		case Discard:
		case Cut:
			return
		}
	}
}

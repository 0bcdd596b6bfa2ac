package clientsuite

import (
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
)

// ports keeps the ports of all proxies until the program has exited. A client may retry a request in the background
// after its case has ended. If another case had the port by then, it would count that transaction as its own.
type ports struct {
	dropping sync.WaitGroup

	mu   sync.Mutex
	held []net.Listener
}

// serve serves h on a free loopback port until stop is called. From then on, the port closes every connection.
func (p *ports) serve(h http.Handler) (url string, stop func(), err error) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return "", nil, err
	}
	p.mu.Lock()
	p.held = append(p.held, l)
	p.mu.Unlock()
	url, stopServer := conformance.ServeOn(borrowedListener{l}, h)
	return url, func() {
		stopServer()
		p.dropping.Go(func() { dropConnections(l) })
	}, nil
}

// release frees all ports. Their servers must have stopped.
func (p *ports) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.held {
		_ = l.Close()
	}
	p.dropping.Wait()
}

// borrowedListener is a listener that outlives its server.
type borrowedListener struct{ *net.TCPListener }

// Close interrupts Accept, and keeps the port.
func (l borrowedListener) Close() error { return l.SetDeadline(time.Now()) }

// dropConnections closes each new connection until l is closed.
func dropConnections(l *net.TCPListener) {
	_ = l.SetDeadline(time.Time{}) // fails only if l is closed, which Accept reports too
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		_ = conn.Close()
	}
}

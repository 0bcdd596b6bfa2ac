// Package freeport reserves loopback ports for the servers that the demo and the tests start. It needs only
// the standard library, because the tests of public packages import it.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// portAllocator allocates each port once, from ranges that are exclusive to this process. A process reserves a
// range by listening on its first port until it exits.
type portAllocator struct {
	mu        sync.Mutex
	ranges    []net.Listener
	next, end int // within the most recently reserved range
}

var allocator portAllocator

// Address returns an unused loopback address. It never returns the same address twice, nor one that it
// returned to another running process. The port is outside the ephemeral range, so no outgoing connection
// takes it while a server is down for a restart.
func Address() (string, error) { return allocator.allocate() }

func (p *portAllocator) allocate() (string, error) {
	const lowest, ranges, size, attempts = 12000, 100, 200, 1000
	p.mu.Lock()
	defer p.mu.Unlock()
	var last error
	for range attempts {
		if p.next == p.end {
			first := lowest + rand.IntN(ranges)*size
			l, err := listen(first)
			if err != nil {
				last = err // another process has the range
				continue
			}
			p.ranges = append(p.ranges, l)
			p.next, p.end = first+1, first+size
		}
		l, err := listen(p.next)
		p.next++
		if err == nil {
			return l.Addr().String(), l.Close()
		}
		last = err
	}
	return "", fmt.Errorf("no free port: %w", last)
}

func listen(port int) (net.Listener, error) {
	return net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
}

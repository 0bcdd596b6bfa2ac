// Package freeport reserves loopback ports for the servers that the demo and the tests start. It needs only
// the standard library, because the tests of public packages import it.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"syscall"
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
		address, err := probe(p.next)
		p.next++
		if err == nil {
			return address, nil
		}
		last = err
	}
	return "", fmt.Errorf("no free port: %w", last)
}

// probe returns the address of a port if a server can listen on it.
func probe(port int) (string, error) {
	// A child process that is forked now would keep the listener open until its exec, so the caller could not listen.
	// On some other systems, net.Listen takes this lock itself, and the lock is not reentrant.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := listen(port)
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}

func listen(port int) (net.Listener, error) {
	return net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
}

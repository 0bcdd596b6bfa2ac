// Package freeport reserves loopback ports for the servers that the demo and the tests start. It needs only
// the standard library, because the tests of public packages import it.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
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
			l, err := net.Listen("tcp", loopback(first))
			if err != nil {
				last = err // another process has the range
				continue
			}
			p.ranges = append(p.ranges, l)
			p.next, p.end = first+1, first+size
		}
		port := p.next
		p.next++
		err := probe(port)
		if err == nil {
			return loopback(port), nil
		}
		last = err
	}
	return "", fmt.Errorf("no free port: %w", last)
}

// probe returns an error unless a server can listen on a port.
//
// A child process that is forked during the probe keeps the socket open until its exec. ForkLock excludes most forks,
// but not the one with which Go tests for pidfd support on Linux. So the probe only binds: with SO_REUSEADDR, Linux lets
// a server share its port with a socket that does not listen.
func probe(port int) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	err = syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	if err == nil {
		err = syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port})
	}
	return errors.Join(err, syscall.Close(socket))
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

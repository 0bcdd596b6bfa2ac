package bench

import (
	"bytes"
	"context"
	"net"
	"sync"
	"time"
)

// maxChunksInFlight bounds the memory of one direction of a delayed connection.
const maxChunksInFlight = 256

// delayedLink returns a loopback address that leads to target, and adds half of roundTrip in each direction. As on a
// real network, a write does not wait for earlier ones to arrive. stop closes the link and its connections.
func delayedLink(ctx context.Context, target string, roundTrip time.Duration) (address string, stop func(), err error) {
	delayed := func(ctx context.Context, to, from net.Conn) { copyDelayed(ctx, to, from, roundTrip/2) }
	return startRelay(ctx, target, delayed, delayed)
}

// copyFunc serves one direction of a relayed connection.
type copyFunc func(ctx context.Context, to, from net.Conn)

// startRelay returns a loopback address that leads to target. stop ends the context of the copies, and waits for them.
func startRelay(ctx context.Context, target string, requests, responses copyFunc) (address string, stop func(), err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", target)
			if err != nil {
				_ = near.Close()
				continue
			}
			running.Go(func() { requests(ctx, far, near) })
			running.Go(func() { responses(ctx, near, far) })
		}
	})
	return listener.Addr().String(), func() {
		_ = listener.Close()
		cancel()
		running.Wait()
	}, nil
}

// copyDelayed copies until from is closed, and then closes to.
func copyDelayed(ctx context.Context, to, from net.Conn, delay time.Duration) {
	defer to.Close()
	defer context.AfterFunc(ctx, func() { _, _ = to.Close(), from.Close() })()
	type chunk struct {
		data    []byte
		arrival time.Time
	}
	inFlight := make(chan chunk, maxChunksInFlight)
	go func() {
		defer close(inFlight)
		for buf := make([]byte, 32<<10); ; {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			inFlight <- chunk{bytes.Clone(buf[:n]), time.Now().Add(delay)}
		}
	}()
	for c := range inFlight {
		time.Sleep(time.Until(c.arrival))
		if _, err := to.Write(c.data); err != nil {
			_ = from.Close()
		}
	}
}

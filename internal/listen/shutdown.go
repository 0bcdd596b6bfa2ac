package listen

import (
	"net"
	"net/http"
	"sync"
	"sync/atomic"
)

// CloseUnusedAtShutdown makes the server's Shutdown close connections that have never carried a request.
// Clients open such connections in advance, and net/http would otherwise wait five seconds for each.
func CloseUnusedAtShutdown(s *http.Server) {
	var unused sync.Map // keys are net.Conn
	var ending atomic.Bool
	next := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		if state != http.StateNew {
			unused.Delete(c)
		} else {
			unused.Store(c, nil)
			if ending.Load() {
				_ = c.Close() // accepted after shutdown began
			}
		}
		if next != nil {
			next(c, state)
		}
	}
	s.RegisterOnShutdown(func() {
		ending.Store(true)
		for key := range unused.Range {
			if c, ok := key.(net.Conn); ok {
				_ = c.Close() // it has carried no request
			}
		}
	})
}

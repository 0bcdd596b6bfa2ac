package listen

import (
	"net"
	"net/http"
	"sync"
	"sync/atomic"
)

// CloseUnusedAtShutdown has a server's Shutdown close the connections that have never brought a request.
// Clients dial such ones ahead, and net/http would wait five seconds for each.
func CloseUnusedAtShutdown(s *http.Server) {
	var unused sync.Map // of net.Conn
	var ending atomic.Bool
	next := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		if state != http.StateNew {
			unused.Delete(c)
		} else if unused.Store(c, nil); ending.Load() {
			_ = c.Close() // it was accepted last
		}
		if next != nil {
			next(c, state)
		}
	}
	s.RegisterOnShutdown(func() {
		ending.Store(true)
		for key := range unused.Range {
			if c, ok := key.(net.Conn); ok {
				_ = c.Close() // nothing was asked on it
			}
		}
	})
}

package server

import (
	"math"
	"sync"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// shares counts the submissions in flight of each identity.
type shares struct {
	mu     sync.Mutex
	byName map[string]int64 // no zeros
}

// takeShare keeps one identity from taking all requests or connections, as the shards do for open transactions. In the
// last eighth of either limit, an identity may have only as many submissions as places remain free.
func (a *admission) takeShare(w workClass, identity string, connections int64) (leave func(), err error) {
	if w != submission || identity == "" {
		return func() {}, nil
	}
	allowed := allowedShare(int64(a.limits.MaxRequestsInFlight), a.requests.Load())
	if limit := int64(a.limits.MaxConnections); connections > 0 {
		allowed = min(allowed, allowedShare(limit-limit/8, a.connections.Load()))
	}
	s := &a.shares
	s.mu.Lock()
	defer s.mu.Unlock()
	if held := s.byName[identity]; held >= allowed {
		return nil, reason.New(reason.Overloaded, "try again later, with fewer concurrent requests",
			"identity %q has %d submissions in progress, and the remaining places are reserved for others", identity, held)
	}
	if s.byName == nil {
		s.byName = map[string]int64{}
	}
	s.byName[identity]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.byName[identity]--
		if s.byName[identity] == 0 {
			delete(s.byName, identity)
		}
	}, nil
}

func allowedShare(limit, used int64) int64 {
	if free := max(limit-used, 1); free < limit/8 {
		return free
	}
	return math.MaxInt64
}

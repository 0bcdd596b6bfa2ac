package server

import (
	"sync"

	"github.com/assent-tx/assent/internal/core/flow"
)

// shares counts the submissions in flight of each identity.
type shares struct {
	mu     sync.Mutex
	byName map[string]int64 // no zeros
}

// takeShare applies the fair-share rule, so that one identity cannot take all requests or connections.
func (a *admission) takeShare(w workClass, identity string, connections int64) (leave func(), err error) {
	if w != submission || identity == "" {
		return func() {}, nil
	}
	limit := int64(a.limits.MaxRequestsInFlight)
	requests := flow.NewPool(limit, limit-a.requests.Load())
	limit = a.limits.connectionsForNewWork()
	conns := flow.NewPool(limit, limit-a.connections.Load())
	s := &a.shares
	s.mu.Lock()
	defer s.mu.Unlock()
	if held := s.byName[identity]; !requests.Allows(held) || connections > 0 && !conns.Allows(held) {
		return nil, flow.RequestShare.RejectFor(flow.User{Owner: identity}, identity, held)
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

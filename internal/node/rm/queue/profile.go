package queue

import (
	"maps"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
)

// profiles keeps what the lanes have learned while they are idle.
type profiles struct {
	byLane map[lane]*flow.Profile
	// pruneAt is the size of byLane at which the profiles of unused lanes are next removed.
	pruneAt int
}

// profileOf returns the profile for a new lane. q.mu must be held.
func (q *Queue) profileOf(id lane) *flow.Profile {
	all := &q.profiles
	if p := all.byLane[id]; p != nil {
		return p
	}
	if len(all.byLane) >= all.pruneAt {
		nowUs := q.nowUs()
		maps.DeleteFunc(all.byLane, func(other lane, p *flow.Profile) bool { return q.services[other] == nil && p.Expired(nowUs) })
		all.pruneAt = 1024 + 2*len(all.byLane)
	}
	p := &flow.Profile{NoInferredLimits: q.cfg.NoInferredLimits}
	all.byLane[id] = p
	return p
}

// Queueing returns the services inside which calls have lately queued, each with the max_in_flight that would have
// prevented that.
func (q *Queue) Queueing(lately time.Duration) map[string]int {
	q.mu.Lock()
	defer q.mu.Unlock()
	found := map[string]int{}
	sinceUs := q.nowUs() - lately.Microseconds()
	for id, p := range q.profiles.byLane { // order does not matter: the minimum is kept
		if n := p.MaxInFlight(sinceUs); n > 0 && (found[id.service] == 0 || n < found[id.service]) {
			found[id.service] = n
		}
	}
	return found
}

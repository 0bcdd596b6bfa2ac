package sqlagent

import (
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// maxRideWait is how long after the start of a group the next may wait for a call with SQL.
	maxRideWait = 8 * time.Millisecond
	// rideShare limits that wait to this fraction of the time for which the branch has been open anyway.
	rideShare = 4
	// busyBranches is the number of other open branches from which more calls are likely to arrive soon.
	busyBranches = 8
)

// rides lets the decisions without SQL, such as the confirm of a take, wait for the next group of a busy agent. Most of
// the cost of a group of their own would be fixed. The zero value never delays.
type rides struct {
	openBranches func() int

	lastStart time.Time
	lastSize  int
}

func (r *rides) noteGroup(size int) { r.lastStart, r.lastSize = time.Now(), size }

// delay returns how much longer the queued calls should wait for others.
func (r *rides) delay(waiting []*member) time.Duration {
	if r.openBranches == nil || r.lastSize < 2 || len(waiting) == 0 || len(waiting) >= maxGroupCalls ||
		r.openBranches() < len(waiting)+busyBranches {
		return 0
	}
	wait := maxRideWait
	for _, m := range waiting {
		if !m.canRide() {
			return 0
		}
		wait = min(wait, m.queuedAt.Sub(m.votedAt)/rideShare)
	}
	return wait - time.Since(r.lastStart)
}

// canRide reports whether the call is a decision without SQL whose keys all commute, so that few can be waiting for them.
func (m *member) canRide() bool {
	excludes := func(in invocation) bool {
		return len(in.Locks) == 0 || slices.ContainsFunc(in.Locks, func(l wire.DeclaredLock) bool { return l.Mode != wire.Commute })
	}
	return !m.prepares() && !slices.ContainsFunc(m.plan, excludes) &&
		!slices.ContainsFunc(m.Steps, func(s Step) bool { return len(s.Statements) > 0 })
}

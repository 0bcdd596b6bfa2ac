package queue

import (
	"slices"

	"github.com/assent-tx/assent/internal/node/rm"
)

// A node prefers the instances in its own zone, unless they fail or fall behind. Without such an instance, calls are
// spread as if there were no zones.

const (
	// lateUs is longer than a round trip to another continent, so a call that is this late gains nothing from being near.
	lateUs = 300_000
	// An instance is behind if its late calls take one in lateShare of the lane's slots. A few may just wait for row locks.
	lateShare = 8
	// backlogRefreshUs limits how often a lane's calls are counted, since there may be thousands.
	backlogRefreshUs = 20_000
)

// backlog counts the late calls of a lane.
type backlog struct {
	countedUs  int64
	byInstance map[string]int
}

// isBehind reports whether an instance hangs or is saturated. That shows here long before a call times out.
func (s *service) isBehind(instance string, nowUs int64) bool {
	b := &s.backlog
	limit := max(s.end.MaxInFlight/lateShare, 1)
	if len(s.active) <= limit { // one of them is the call that is being routed
		return false
	}
	if b.byInstance == nil || nowUs-b.countedUs >= backlogRefreshUs {
		*b = backlog{countedUs: nowUs, byInstance: map[string]int{}}
		for j := range s.active { // order does not matter: they are counted
			if j.instance != "" && nowUs-j.sentUs >= lateUs {
				b.byInstance[j.instance]++
			}
		}
	}
	return b.byInstance[instance] >= limit
}

// nearFirst orders the healthy instances for a call. start is the same for all calls of a branch. q.mu must be held.
func (q *Queue) nearFirst(j *job, healthy []*rm.Instance, start uint64, nowUs int64) []*rm.Instance {
	failures := uint64(j.call.Failures)
	isNear := func(in *rm.Instance) bool { return q.cfg.Zone != "" && in.Zone == q.cfg.Zone }
	if !slices.ContainsFunc(healthy, isNear) {
		return rotated(healthy, start+failures)
	}
	var near, others, behind []*rm.Instance
	for _, in := range healthy {
		switch {
		case j.service.isBehind(in.Name, nowUs):
			behind = append(behind, in)
		case isNear(in):
			near = append(near, in)
		default:
			others = append(others, in)
		}
	}
	others = slices.Concat(rotated(others, start), rotated(behind, start))
	inZone := uint64(0) // including those that have failed
	for i := range j.end.Instances {
		if isNear(&j.end.Instances[i]) {
			inZone++
		}
	}
	if len(near) > 0 && failures < inZone {
		return append(rotated(near, start+failures), others...)
	}
	// The whole zone may fail this one call, so its retries go round all instances.
	return rotated(append(rotated(near, start), others...), failures)
}

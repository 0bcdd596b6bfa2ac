package queue

import (
	"slices"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// A node prefers the agent inside it, and then the instances in its own zone, unless they fail or fall behind. Without
// such an instance, calls are spread over all.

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
func (s *service) isBehind(instance string, check bool, nowUs int64) bool {
	b := &s.backlog
	limit := max(s.endpoint.MaxInFlight/lateShare, 1)
	if check { // fail_fast gives up on a service that has as many late checks as instances, so each must get one
		limit = 1
	}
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

// nearFirst orders the healthy instances for a call. inside is the instance in this process, or nil. start is the same
// for all calls of a branch. q.mu must be held.
func (q *Queue) nearFirst(j *job, healthy []*rm.Instance, inside *rm.Instance, start uint64, nowUs int64) []*rm.Instance {
	failures, check := uint64(j.call.Failures), localcommit.IsCheck(j.call.Action)
	isNear := func(in *rm.Instance) bool { return in == inside || q.cfg.Zone != "" && in.Zone == q.cfg.Zone }
	if !check && !slices.ContainsFunc(healthy, isNear) {
		return rotated(healthy, start+failures)
	}
	var near, others, behind []*rm.Instance
	for _, in := range healthy {
		switch {
		case j.service.isBehind(in.Name, check, nowUs):
			behind = append(behind, in)
		case isNear(in):
			near = append(near, in)
		default:
			others = append(others, in)
		}
	}
	others = slices.Concat(rotated(others, start), rotated(behind, start))
	inZone := uint64(0) // including those that have failed
	for i := range j.endpoint.Instances {
		if isNear(&j.endpoint.Instances[i]) {
			inZone++
		}
	}
	near = rotated(near, start)
	moveToFront(near, func(in *rm.Instance) bool { return in == inside })
	if len(near) > 0 && failures < inZone {
		list := append(rotated(near, failures), others...)
		if failed := q.failures[j.call.Service]; failures == 0 {
			// A far instance that has failed needs one more call, or it would be reported for ever.
			moveToFront(list, func(in *rm.Instance) bool {
				return failed[in.Name] != nil && showsHealth(j.call, in) && !slices.Contains(behind, in)
			})
		}
		return list
	}
	// The whole zone may fail this one call, so its retries go round all instances.
	return rotated(append(near, others...), failures)
}

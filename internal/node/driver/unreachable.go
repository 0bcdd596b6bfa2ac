package driver

import (
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
)

// This file decides whether a failed call shows that its service can take no call at all. Submissions wait for such a
// service; see unreachable.go in package shard.
//
// A refused connection shows that. A service that reports itself unavailable may be mistaken, because one payload can need
// a server that is down. No other payload would be sent to disprove it, so a status request must confirm the report.

// outageCheckInterval is the least time between two such requests to a service.
const outageCheckInterval = time.Second

// outageChecks has the latest check of each service that has reported itself unavailable.
type outageChecks struct {
	mu        sync.Mutex
	byService map[string]*outageCheck
}

type outageCheck struct {
	running   bool
	began     time.Time
	confirmed bool
}

// showsOutage reports whether the result of a call shows that its service is unreachable. It never waits: the result of a
// check applies to the calls that fail after it.
func (d *Driver) showsOutage(c *rm.Call, e *rm.Endpoint, r *rm.Result) bool {
	switch {
	case c.Action != "" || !d.isUnreachable(c.Service, e, r):
		return false
	case r.Cause != failure.Unavailable:
		return true
	case e.StatusURL == "":
		return false
	}
	all := &d.outageChecks
	all.mu.Lock()
	defer all.mu.Unlock()
	check := all.byService[c.Service]
	if check == nil {
		check = &outageCheck{}
		if all.byService == nil {
			all.byService = map[string]*outageCheck{}
		}
		all.byService[c.Service] = check
	}
	if !check.running && time.Since(check.began) >= outageCheckInterval {
		check.running, check.began = true, time.Now()
		status := &rm.Call{
			Phase: rm.Status, Cluster: c.Cluster, Identity: c.Identity, Txn: NewID().WithHome(c.Shard, d.cfg.Shards), Branch: 1, Shard: c.Shard,
			Shards: c.Shards, Request: dispatch.Request{Service: c.Service, Generation: c.Generation, Attempt: 1, Term: c.Term},
		}
		go d.caller.Call(status, *e, func(result rm.Result) { // not on this goroutine, which holds the lock
			confirmed := d.isUnreachable(status.Service, e, &result)
			all.mu.Lock()
			defer all.mu.Unlock()
			check.running, check.confirmed = false, confirmed
		})
	}
	return check.confirmed
}

// isUnreachable reports whether the result of a call suggests that no instance of a service can take any call. The call
// may have been sent to only some instances, so the others must have failed in the same way before.
func (d *Driver) isUnreachable(service string, e *rm.Endpoint, r *rm.Result) bool {
	// A connection that ends without a response does not count, because the call's payload may have crashed the service.
	if r.Kind != rm.Indefinite || r.Cause != failure.Unavailable && (r.Cause != failure.Silent || !r.Undelivered) {
		return false
	}
	if len(e.Instances) < 2 {
		return true
	}
	failures := d.instanceFailures(service)
	return !slices.ContainsFunc(e.Instances, func(in rm.Instance) bool {
		cause := failures[in.Name].LastCause
		return cause != failure.Unavailable && cause != failure.Silent
	})
}

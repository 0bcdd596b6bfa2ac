package queue

import (
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file records which instances are failing, from the results of calls and probes.

const (
	// hangAfter is how long a call must go without a response or a connection for its instance to count as hanging.
	hangAfter = overtakenGrace
	// probesNeeded is how many probes in a row must agree. One may meet a restart, or fall between two failed calls.
	probesNeeded = 2
)

// instanceHealth exists while an instance's latest call has failed.
type instanceHealth struct {
	flow.Health
	unavailable bool // see rm.Result
	hangs       bool
	probing     bool // a probe from startProbe is in flight

	failedProbes int // in a row
	passedProbes int // since the latest failure
}

// awaitsProbe reports whether only a probe may find out that the instance is back.
func (f *instanceHealth) awaitsProbe() bool { return f.hangs || f.failedProbes > 0 }

// avoidedBy reports whether a call prefers other instances. Otherwise it finds out whether this one is back.
func (f *instanceHealth) avoidedBy(c *rm.Call, nowUs int64) bool {
	// A validation may succeed from a cache, which proves nothing. A retry's backoff may be longer than the
	// avoidance, so every other retry must skip the instance, or the call might never reach another.
	return f.awaitsProbe() || f.Avoided(nowUs) || f.unavailable && (c.Phase == rm.Validate || c.Failures%2 == 1)
}

// risk orders failing instances by how likely a call is to wait there. A call may time out on a row lock, but a probe cannot.
func (f *instanceHealth) risk() int {
	if !f.hangs {
		return 0
	}
	return 1 + min(f.failedProbes, 1)
}

func (f *instanceHealth) fail(nowUs int64, r *rm.Result, hung bool) {
	f.Failed(nowUs, r.Cause, r.Reason)
	f.Probe(nowUs)
	f.unavailable = r.Unavailable
	f.hangs = hung
	f.passedProbes = 0
}

// Failures returns the failing instances of a service, by name.
func (q *Queue) Failures(service string) map[string]wire.InstanceHealth {
	q.mu.Lock()
	defer q.mu.Unlock()
	failures := make(map[string]wire.InstanceHealth, len(q.failures[service]))
	for name, f := range q.failures[service] { // order does not matter: the result is a map
		callFailed, confirmed := f.Failures > f.failedProbes, f.failedProbes >= probesNeeded
		if callFailed || confirmed {
			since := q.began.Add(time.Duration(f.FailingUs-1) * time.Microsecond)
			failures[name] = wire.InstanceHealth{FailingSince: since, LastError: f.LastError, LastCause: f.LastCause, Confirmed: confirmed}
		}
	}
	return failures
}

// ForgetProbes drops the failures that probes have found. It is for a node that no longer sends the probes that would
// clear them. An instance that hangs is still avoided.
func (q *Queue) ForgetProbes() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for service, instances := range q.failures { // order does not matter: services are independent
		for name, f := range instances { // order does not matter: instances are independent
			switch {
			case f.failedProbes == 0:
			case f.hangs:
				instances[name] = &instanceHealth{hangs: true}
			default:
				q.recovered(service, name, false)
			}
		}
	}
}

// showsHealth is false for periodic calls that must not mask the failures of others. The listing of a service with
// only actions may succeed without its broker.
func showsHealth(c *rm.Call, in *rm.Instance) bool {
	return c.Verify == nil && (c.Phase != rm.List || in.CommitURL != "")
}

// hasHung reports whether a call has waited in vain, for a response or for a connection.
func hasHung(r *rm.Result, took time.Duration) bool {
	return r.Kind == rm.Indefinite && (r.TimedOut || !r.Responded && took >= hangAfter)
}

// observe updates an instance's health from the result of a call.
func (q *Queue) observe(j *job, in *rm.Instance, r *rm.Result, hung bool) {
	c := j.call
	// An error response may be about one message. That must not move an exclusive service to another instance.
	failed := r.Kind == rm.Indefinite && (r.Undelivered || r.TimedOut || r.Unavailable || !j.endpoint.Exclusive)
	abandoned := r.Kind == rm.Indefinite && j.attempt.AbandonReason() != ""
	q.mu.Lock()
	defer q.mu.Unlock()
	switch f := q.failures[c.Service][in.Name]; {
	case abandoned:
		// That is no failure. But if transactions end before their calls time out, nothing else shows a hang.
		if hung && serves(&j.service.endpoint, j) {
			q.healthOf(c.Service, in.Name).hangs = true
		}
	case c.IsProbe():
		q.observeProbe(c.Service, in.Name, r, hung)
	case !showsHealth(c, in):
	case failed:
		q.healthOf(c.Service, in.Name).fail(q.nowUs(), r, hung)
	case f != nil && (!f.unavailable || c.Phase != rm.Validate):
		q.recovered(c.Service, in.Name, j.endpoint.Exclusive)
	}
}

// observeProbe updates an instance's health from the result of a probe. q.mu must be held.
func (q *Queue) observeProbe(service, instance string, r *rm.Result, hung bool) {
	if hung || failsEveryCall(r) {
		f := q.healthOf(service, instance)
		f.fail(q.nowUs(), r, hung)
		f.failedProbes++
		return
	}
	f := q.failures[service][instance]
	if f == nil {
		return
	}
	f.hangs = false
	if r.Kind != rm.Indefinite {
		f.passedProbes++
	}
	// A probe only reads, so it may pass while calls keep failing.
	if f.failedProbes > 0 || f.passedProbes >= probesNeeded || !f.Failing() {
		q.recovered(service, instance, false)
	}
}

// failsEveryCall reports whether a probe's result applies to other calls too. Any other error may only mean that the
// instance is busy, or does not understand the probe.
func failsEveryCall(r *rm.Result) bool {
	return r.Kind == rm.Indefinite && (r.Undelivered || r.Cause == failure.Unavailable || r.Cause == failure.SignatureRefused)
}

// healthOf returns an instance's record, which it adds if necessary. q.mu must be held.
func (q *Queue) healthOf(service, instance string) *instanceHealth {
	if q.failures[service] == nil {
		q.failures[service] = map[string]*instanceHealth{}
	}
	if q.failures[service][instance] == nil {
		q.failures[service][instance] = &instanceHealth{}
	}
	return q.failures[service][instance]
}

// recovered clears an instance's failure. q.mu must be held.
func (q *Queue) recovered(service, instance string, exclusive bool) {
	for name, f := range q.failures[service] { // order does not matter: instances are independent
		// The standbys get no more calls, so only a probe would clear theirs.
		if name == instance || exclusive && name > instance && f.failedProbes == 0 {
			delete(q.failures[service], name)
		}
	}
	if len(q.failures[service]) == 0 {
		delete(q.failures, service)
	}
}

// forgetFailures drops what is known about instances that the service no longer has. q.mu must be held.
func (q *Queue) forgetFailures(service string, e *rm.Endpoint) {
	for name := range q.failures[service] { // order does not matter: instances are independent
		if !slices.ContainsFunc(e.Instances, func(in rm.Instance) bool { return in.Name == name }) {
			delete(q.failures[service], name)
		}
	}
	if len(q.failures[service]) == 0 {
		delete(q.failures, service)
	}
}

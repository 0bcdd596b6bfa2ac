package queue

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/rm"
)

// This file spreads the calls of a service over its instances. They share the service's data, so any of them
// can take any call, with one exception: only the instance that holds an open local transaction can continue it.

// Failure describes an instance whose latest call failed.
type Failure struct {
	Since time.Time
	Error string
}

// instanceHealth exists while an instance's latest call has failed.
type instanceHealth struct {
	flow.Health
	unavailable bool // see rm.Result
}

// avoidedBy reports whether a call prefers other instances. Otherwise it finds out whether this one is back.
func (f *instanceHealth) avoidedBy(c *rm.Call, nowUs int64) bool {
	// A validation may succeed from a cache, which proves nothing. A retry's backoff may be longer than the
	// avoidance, so every other retry must skip the instance, or the call might never reach another.
	return f.Avoided(nowUs) || f.unavailable && (c.Phase == rm.Validate || c.Failures%2 == 1)
}

// Failures returns the failing instances of a service, by name.
func (q *Queue) Failures(service string) map[string]Failure {
	q.mu.Lock()
	defer q.mu.Unlock()
	failures := make(map[string]Failure, len(q.failures[service]))
	for name, f := range q.failures[service] { // order does not matter: the result is a map
		failures[name] = Failure{Since: q.began.Add(time.Duration(f.FailingUs-1) * time.Microsecond), Error: f.LastError}
	}
	return failures
}

// route sends a call to the service's instances in turn, until one takes it. The result is Undelivered only if
// the call has reached none of them.
func (q *Queue) route(j *job) rm.Result {
	if len(j.end.Instances) == 0 {
		return q.send(j, "", &j.end)
	}
	var out rm.Result
	for n, in := range q.candidates(j) {
		if n > 0 && j.attempt.Hurried() != "" {
			break
		}
		q.mu.Lock()
		j.url, j.instance, j.sentUs = in.URL(j.call), in.Name, q.nowUs()
		q.mu.Unlock()
		r := q.send(j, in.Name, &in.Endpoint)
		r.Instance = in.Name
		if showsHealth(j.call, in) {
			q.observe(j, in.Name, &r)
		}
		switch {
		case r.Lost() && in.Name != j.call.Instance: // another instance may hold the branch
			out = r
		case !r.Undelivered:
			return r
		case !out.Lost():
			out = r
		}
	}
	return out
}

// showsHealth is false for periodic calls that must not mask the failures of others. The listing of a service with
// only actions may succeed without its broker.
func showsHealth(c *rm.Call, in *rm.Instance) bool {
	return c.Verify == nil && (c.Phase != rm.List || in.CommitURL != "")
}

// candidates returns the instances that can take the call, in the order in which to try them. It is never empty.
func (q *Queue) candidates(j *job) []*rm.Instance {
	c, all := j.call, j.end.Instances
	list := make([]*rm.Instance, 0, len(all))
	for _, strict := range [...]bool{true, false} {
		for i := range all {
			if in := &all[i]; in.URL(c) != "" && (!strict || c.Only == nil || slices.Contains(c.Only, in.Name)) {
				list = append(list, in)
			}
		}
		if len(list) > 0 {
			break
		}
	}
	if len(list) == 0 {
		return []*rm.Instance{&all[0]} // the transport reports what is missing
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	failures, now := q.failures[c.Service], q.nowUs()
	var avoided []*rm.Instance
	list = slices.DeleteFunc(list, func(in *rm.Instance) bool {
		f := failures[in.Name]
		if f != nil && f.avoidedBy(c, now) {
			avoided = append(avoided, in)
			return true
		}
		return false
	})
	// The calls of a branch start at the same instance, under any leader in the same zone. Each failure moves on to the next.
	// An exclusive service is called in the order of names, on which all nodes agree.
	if start := binary.BigEndian.Uint64(c.Txn[8:])%(1<<31) + uint64(c.Branch); !j.end.Exclusive {
		list, avoided = q.nearFirst(j, list, start, now), rotated(avoided, start+uint64(c.Failures))
	} else if len(list) == 0 && failures[avoided[0].Name].unavailable { // any of them may be the first to recover
		avoided = rotated(avoided, uint64(c.Failures))
	}
	list = append(list, avoided...)
	if at := slices.IndexFunc(list, func(in *rm.Instance) bool { return in.Name == c.Instance }); at > 0 && !j.end.Exclusive {
		holder := list[at]
		list = slices.Insert(slices.Delete(list, at, at+1), 0, holder)
	}
	if f := failures[list[0].Name]; f != nil && showsHealth(c, list[0]) && !f.avoidedBy(c, now) {
		f.Probe(now) // this call finds out whether it is back, and others keep away meanwhile
	}
	return list
}

func rotated(list []*rm.Instance, by uint64) []*rm.Instance {
	if len(list) < 2 {
		return list
	}
	at := by % uint64(len(list))
	return slices.Concat(list[at:], list[:at])
}

// observe updates an instance's health from the result of a call.
func (q *Queue) observe(j *job, instance string, r *rm.Result) {
	service := j.call.Service
	// An error response may be about one message. That must not move an exclusive service to another instance.
	failed := r.Kind == rm.Indefinite && (r.Undelivered || r.TimedOut || r.Unavailable || !j.end.Exclusive)
	if failed && j.attempt.Hurried() != "" {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	f := q.failures[service][instance]
	if !failed {
		if f != nil && (!f.unavailable || j.call.Phase != rm.Validate) {
			q.recovered(service, instance, j.end.Exclusive)
		}
		return
	}
	if f == nil {
		if q.failures[service] == nil {
			q.failures[service] = map[string]*instanceHealth{}
		}
		f = &instanceHealth{}
		q.failures[service][instance] = f
	}
	now := q.nowUs()
	f.Failed(now, r.Reason)
	f.Probe(now)
	f.unavailable = r.Unavailable
}

// recovered clears an instance's failure. q.mu must be held.
func (q *Queue) recovered(service, instance string, exclusive bool) {
	for name := range q.failures[service] { // order does not matter: instances are independent
		// The standbys get no more calls, so nothing else would clear theirs.
		if name == instance || exclusive && name > instance {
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

// serves reports whether the service still has the URL to which a call in flight was sent.
func serves(e *rm.Endpoint, j *job) bool {
	return e.URL(j.call) == j.url || slices.ContainsFunc(e.Instances, func(in rm.Instance) bool { return in.URL(j.call) == j.url })
}

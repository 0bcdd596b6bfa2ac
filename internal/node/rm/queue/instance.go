package queue

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// This file spreads the calls of a service over its instances. They share the service's data, so any of them
// can take any call, with one exception: only the instance that holds an open local transaction can continue it.

// route sends a call to the service's instances in turn, until one takes it. The result is Undelivered only if
// the call has reached none of them.
func (q *Queue) route(j *job) rm.Result {
	list := q.candidates(j)
	j.attempt.Terms = q.firstOffer(j, len(list))
	var out rm.Result
	var declines []decline
	for n, in := range list {
		if n > 0 && j.attempt.AbandonReason() != "" {
			return out
		}
		switch r := q.sendTo(j, in); {
		case r.Misfit:
			out, declines = r, append(declines, decline{in, r.UnknownFields, r.Reason, r.Cause})
		case r.Lost() && r.Instance != j.call.Instance: // another instance may hold the branch
			out = r
		case !r.Undelivered:
			return r
		case !out.Lost():
			out = r
		}
	}
	if len(declines) > 0 {
		return q.afterDeclines(j, declines, len(list))
	}
	return out
}

// onlyInstance is the list of candidates for a service that has only its nameless instance.
var onlyInstance = []*rm.Instance{nil}

// sendTo sends a call to one of its candidates.
func (q *Queue) sendTo(j *job, in *rm.Instance) rm.Result {
	if in == nil {
		return q.send(j, "", &j.endpoint)
	}
	q.mu.Lock()
	j.url, j.instance, j.sentUs = in.URL(j.call), in.Name, q.nowUs()
	q.mu.Unlock()
	began := time.Now()
	r := q.send(j, in.Name, &in.Endpoint)
	r.Instance = in.Name
	if !r.Misfit { // a declined payload says nothing about the instance's health
		q.observe(j, in, &r, hasHung(&r, time.Since(began)))
	}
	return r
}

// candidates returns the instances that can take the call, in the order in which to try them. It is never empty.
func (q *Queue) candidates(j *job) []*rm.Instance {
	c, all := j.call, j.endpoint.Instances
	if len(all) == 0 {
		return onlyInstance
	}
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
	var inside *rm.Instance
	if len(list) > 1 {
		if at := slices.IndexFunc(list, func(in *rm.Instance) bool { return q.inProcess(in.URL(c)) }); at >= 0 {
			inside = list[at]
		}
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
	// The calls of a branch start at the same instance, under the same leader. Each failure moves on to the next.
	// An exclusive service is called in the order of names, on which all nodes agree.
	if start := binary.BigEndian.Uint64(c.Txn[8:])%(1<<31) + uint64(c.Branch); !j.endpoint.Exclusive {
		list, avoided = q.nearFirst(j, list, inside, start, now), rotated(avoided, start+uint64(c.Failures))
	} else if len(list) == 0 && failures[avoided[0].Name].unavailable { // any of them may be the first to recover
		avoided = rotated(avoided, uint64(c.Failures))
	}
	slices.SortStableFunc(avoided, func(a, b *rm.Instance) int { return failures[a.Name].risk() - failures[b.Name].risk() })
	list = append(list, avoided...)
	if !j.endpoint.Exclusive {
		moveToFront(list, func(in *rm.Instance) bool { return in.Name == c.Instance })
	}
	for _, in := range avoided {
		if in != list[0] {
			q.startProbe(j, in, failures[in.Name])
		}
	}
	if f := failures[list[0].Name]; f != nil && showsHealth(c, list[0]) && !f.avoidedBy(c, now) {
		f.Probe(now) // this call finds out whether it is back, and others keep away meanwhile
	}
	return list
}

// moveToFront moves the first instance that matches, if there is one.
func moveToFront(list []*rm.Instance, match func(*rm.Instance) bool) {
	if at := slices.IndexFunc(list, match); at > 0 {
		first := list[at]
		copy(list[1:], list[:at])
		list[0] = first
	}
}

func rotated(list []*rm.Instance, by uint64) []*rm.Instance {
	if len(list) < 2 {
		return list
	}
	at := by % uint64(len(list))
	return slices.Concat(list[at:], list[:at])
}

// serves reports whether the service still has the URL to which a call in flight was sent.
func serves(e *rm.Endpoint, j *job) bool {
	return e.URL(j.call) == j.url || slices.ContainsFunc(e.Instances, func(in rm.Instance) bool { return in.URL(j.call) == j.url })
}

func (q *Queue) inProcess(url string) bool { return q.cfg.InProcess != nil && q.cfg.InProcess(url) }

package queue

import (
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// The leader of shard 0 sends an rm.Probe to each instance regularly; see package lostcommits. Any node also sends its
// own to an instance that its calls pass over:
//
//	a call hangs --> calls go elsewhere, and start probes --> a probe gets a response --> calls return

// minProbeTimeout keeps a short finish_timeout from making a slow instance look as if it still hangs.
const minProbeTimeout = 10 * time.Second

// startProbe probes an instance that the call of j passes over, if that is due. q.mu must be held.
func (q *Queue) startProbe(j *job, in *rm.Instance, f *instanceHealth) {
	if q.closed || f.probing || !f.awaitsProbe() || f.Avoided(q.nowUs()) {
		return
	}
	c := rm.Probe(in.Name, in.StatusURL != "")
	c.Cluster, c.Shards = j.call.Cluster, j.call.Shards
	c.Service, c.Identity, c.Generation = j.call.Service, j.call.Identity, j.call.Generation
	probe := &job{call: c, endpoint: j.endpoint, url: in.URL(j.call)}
	probe.done = func(rm.Result) {
		q.mu.Lock()
		defer q.mu.Unlock()
		f.probing = false
	}
	f.probing = true
	q.running++
	go q.runProbe(probe, in, f)
}

// divertProbe starts a call without a slot if it probes an instance that hangs, and reports whether it did. q.mu must be held.
func (q *Queue) divertProbe(j *job, e *rm.Endpoint) bool {
	c := j.call
	if !c.IsProbe() || len(c.Only) != 1 {
		return false
	}
	f := q.failures[c.Service][c.Only[0]]
	if f == nil || !f.hangs {
		return false
	}
	for i := range e.Instances {
		if in := &e.Instances[i]; in.Name == c.Only[0] && in.URL(c) != "" {
			j.endpoint = *e
			q.running++
			go q.runProbe(j, in, f)
			return true
		}
	}
	return false
}

// runProbe takes none of the service's slots, since calls to the other instances would wait for it.
func (q *Queue) runProbe(j *job, in *rm.Instance, f *instanceHealth) {
	defer q.end()
	began := time.Now()
	r := q.sendProbe(j, in)
	r.Instance = in.Name
	q.mu.Lock()
	if q.failures[j.call.Service][in.Name] == f { // otherwise it has recovered or left meanwhile
		q.observeProbe(j.call.Service, in.Name, &r, hasHung(&r, time.Since(began)))
	}
	q.mu.Unlock()
	j.done(r)
}

// sendProbe falls back on a ping if the instance has no URL for a probe. That can end a hang, but proves no more.
func (q *Queue) sendProbe(j *job, in *rm.Instance) rm.Result {
	e := in.Endpoint
	e.FinishTimeout = max(e.FinishTimeout, minProbeTimeout)
	if e.URL(j.call) != "" {
		return q.send(j, in.Name, &e)
	}
	if q.cfg.Ping != nil && !q.inProcess(j.url) {
		if err := q.cfg.Ping(j.url, e.FinishTimeout); err != nil {
			return rm.Result{Reason: rm.Printable("no response to a probe: "+err.Error(), rm.MaxReasonBytes)}
		}
	}
	return rm.Result{Responded: true}
}

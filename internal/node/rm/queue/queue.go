package queue

import (
	"context"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/zone"
)

// Config holds the limits of a Queue. Zero values take the defaults.
type Config struct {
	// MaxWaitingPrepares limits the prepares and executes queued per service, and separately their retries.
	// Further calls are rejected without being sent. The default is 10,000.
	MaxWaitingPrepares int
	// MaxWaitingFinishes is the same limit for each of a service's other queues: commit, rollback and
	// status; do; and undo. The default is 100,000.
	MaxWaitingFinishes int
	// NoInferredLimits turns the throttle and the windows off. See flow.Profile.
	NoInferredLimits bool

	// Zone is the zone of this node, whose instances it prefers. It may be empty.
	Zone string
	// InProcess reports whether a URL is that of an agent inside this node, which it prefers to all others. It may be nil.
	InProcess func(url string) bool
	// Ping waits for any response from the server of a URL, without making a call. It may be nil.
	Ping func(url string, timeout time.Duration) error

	// Renewed returns when an instance last renewed its registration, or the zero time. It may be nil.
	Renewed func(ctx context.Context, service, instance string) (time.Time, error)
}

// Queue implements rm.Caller on top of transports. It is safe for concurrent use.
type Queue struct {
	cfg        Config
	transports []Transport // the first one that reaches a service is used
	echoes     echoes
	began      time.Time // package flow counts from here

	mu        sync.Mutex // guards the fields below; never held while calling a transport or done
	closed    bool
	services  map[lane]*service // only lanes with a call in flight or queued
	undecided map[branch]*job   // the calls in flight or queued for which precedesDecision holds
	rejected  []*job            // rejected, unsent calls whose done has yet to run
	rejecting bool              // reportRejected is running
	idle      []chan *job       // idle workers, most recent last; at most maxIdleWorkers
	running   int               // workers, probes and reportRejected; not a WaitGroup, whose Add must not race with Wait
	ended     sync.Cond         // signaled when running drops to zero

	profiles profiles
	pacers   map[string]*pacer                     // only services with a declared rate
	failures map[string]map[string]*instanceHealth // by service and instance; no inner map is empty
	ignored  map[string]map[string]ignoredFields   // by service and action
}

// maxIdleWorkers bounds the workers that are kept for reuse, along with their grown stacks. Calls arrive
// in bursts, one per log append, and TLS needs a deep stack.
const maxIdleWorkers = 512

var _ rm.Caller = (*Queue)(nil)

// New returns a Queue that calls each service through the first transport that can reach it. Closing the
// Queue closes the transports.
func New(cfg Config, transports ...Transport) *Queue {
	if cfg.MaxWaitingPrepares <= 0 {
		cfg.MaxWaitingPrepares = 10_000
	}
	if cfg.MaxWaitingFinishes <= 0 {
		cfg.MaxWaitingFinishes = 100_000
	}
	cfg.Zone = zone.Key(cfg.Zone)
	q := &Queue{
		cfg: cfg, transports: transports, began: time.Now(),
		services: map[lane]*service{}, undecided: map[branch]*job{}, failures: map[string]map[string]*instanceHealth{},
	}
	q.ended.L = &q.mu
	q.pacers = map[string]*pacer{}
	q.ignored = map[string]map[string]ignoredFields{}
	q.profiles.byLane = map[lane]*flow.Profile{}
	q.echoes.renewed, q.echoes.byService = cfg.Renewed, make(map[string]map[source]*echo)
	return q
}

// nowUs returns the time for package flow, which is never 0.
func (q *Queue) nowUs() int64 { return time.Since(q.began).Microseconds() + 1 }

// Call queues c and returns immediately. done runs exactly once, on another goroutine.
func (q *Queue) Call(c *rm.Call, e rm.Endpoint, done func(rm.Result)) {
	j := newJob(c, done, q.nowUs())
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		q.reject(j, "the coordinator is shutting down")
		return
	}
	if q.divertProbe(j, &e) {
		return
	}
	if p := q.pacers[c.Service]; p != nil && j.Validates && !p.lag.AdmitValidation(j.QueuedUs) {
		q.reject(j, "the deliveries of this service need its whole declared rate")
		return
	}
	s := q.services[laneOf(c)]
	if s == nil {
		s = &service{Lane: flow.NewLane[*job](j.QueuedUs, q.profileOf(laneOf(c))), id: laneOf(c), active: make(map[*job]struct{})}
		s.setPacer(q.pacers[c.Service])
		q.services[laneOf(c)] = s
	}
	j.service = s
	s.register(e)
	switch {
	case precedesDecision(c):
		q.undecided[j.branch()] = j
	case c.Phase == rm.Commit, c.Phase == rm.Rollback, c.Phase == rm.Undo:
		q.supersede(j)
	}
	switch {
	case c.Failures > 0 && s.WouldOutlast(q.nowUs(), j):
		q.reject(j, "too little of the timeout is left for a call of this action")
		q.settle(s)
	case s.MayStart(q.nowUs(), j):
		q.start(j)
		q.pace(s.pacer) // the lender must hear of a call that did not wait
	case c.Phase.DoesWork() && s.Waiting(j.Class) >= q.cfg.MaxWaitingPrepares:
		q.reject(j, "too many prepare calls of this service are waiting")
	case !c.Phase.DoesWork() && s.Waiting(j.Class) >= q.cfg.MaxWaitingFinishes:
		q.reject(j, "too many calls of this service are waiting")
	default:
		j.queued = true
		if c.Watcher != nil {
			c.Watcher.Queued()
		}
		s.Add(j)
		q.startWaiting(s) // the limit may have been raised, or a reserved slot may be free
	}
}

// precedesDecision reports whether a call does work that an abort makes unnecessary.
func precedesDecision(c *rm.Call) bool {
	return c.Phase.DoesWork() || c.Phase == rm.Do && !c.AfterCommit
}

// supersede handles the earlier call of a branch that j finishes. q.mu must be held.
func (q *Queue) supersede(j *job) {
	earlier := q.undecided[j.branch()]
	if earlier == nil {
		return
	}
	if earlier.started && j.Class == flow.Tombstone {
		j.Class, j.Priority = flow.Finishing, priorityOf(j.call, flow.Finishing)
	}
	switch {
	case !earlier.call.Phase.DoesWork():
	case earlier.service.Remove(earlier):
		q.reject(earlier, "the transaction was decided before the call was sent")
	default:
		earlier.attempt.abandon("the transaction was decided")
	}
}

// Update applies a service's new endpoint immediately. See rm.Caller.
func (q *Queue) Update(name string, e rm.Endpoint) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.forgetFailures(name, &e)
	q.echoes.forget(name, &e)
	delete(q.ignored, name)
	for _, l := range lanesOf(name) {
		s := q.services[l]
		if s == nil {
			continue // the next call supplies the endpoint
		}
		s.register(e)
		for j := range s.active { // order does not matter: each is abandoned independently
			if !l.acts && !serves(&s.endpoint, j) {
				j.attempt.abandon("the service has moved")
			}
		}
		q.startWaiting(s)
	}
}

// Withdraw implements rm.Caller. It takes time in proportion to the waiting calls.
func (q *Queue) Withdraw(match func(*rm.Call) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for l, s := range q.services { // order does not matter: each call is reported by itself
		for _, j := range s.Calls() {
			if (l.acts || j.call.Phase.DoesWork()) && match(j.call) {
				s.Remove(j)
				q.reject(j, withdrawn)
			}
		}
		q.startWaiting(s)
	}
}

const withdrawn = "the call was withdrawn before it was sent"

// WithdrawDo implements rm.Caller.
func (q *Queue) WithdrawDo(txn txnid.ID, number uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.undecided[branch{txn, number}]; j != nil && j.service.Remove(j) {
		q.reject(j, withdrawn)
		q.startWaiting(j.service)
	}
}

// Prioritize implements rm.Caller.
func (q *Queue) Prioritize(txn txnid.ID, number uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.undecided[branch{txn, number}]; j != nil {
		j.service.Prioritize(j)
		q.startWaiting(j.service)
	}
}

// startWaiting starts what may start. q.mu must be held.
func (q *Queue) startWaiting(s *service) {
	for j, ok := q.pop(s); ok; j, ok = q.pop(s) {
		q.start(j)
	}
	q.settle(s)
}

// settle handles a lane in which no call may start, except with a turn of a declared rate. q.mu must be held.
func (q *Queue) settle(s *service) {
	q.settleLane(s)
	q.pace(s.pacer)
}

// settleLane removes a lane if it is idle, and sets a timer if calls wait only for a time. q.mu must be held.
func (q *Queue) settleLane(s *service) {
	if s.Idle() && q.services[s.id] == s {
		delete(q.services, s.id)
	}
	if atUs := s.WakeAtUs(q.nowUs()); atUs != s.alarm.atUs {
		q.setAlarm(&s.alarm, atUs, func() { q.startWaiting(s) })
	}
}

// start passes j to a worker. q.mu must be held.
func (q *Queue) start(j *job) {
	j.service.start(q.nowUs(), j)
	if last := len(q.idle) - 1; last >= 0 {
		q.idle[last] <- j // never blocks: an idle worker's channel is empty
		q.idle = q.idle[:last]
		return
	}
	q.running++
	go q.work(j)
}

// pop returns the next call of s that may start and is still needed. The calls before it are reported as
// unsent, and their callers decide whether to retry. q.mu must be held.
func (q *Queue) pop(s *service) (*job, bool) {
	for {
		if j, ok := s.Next(q.nowUs()); !ok || !q.rejectIfLate(j) {
			return j, ok
		}
	}
}

// rejectIfLate reports a call that has left its queue as unsent, if it has waited too long. q.mu must be held.
func (q *Queue) rejectIfLate(j *job) bool {
	s, awaited := j.service, "a free call slot"
	if s.pacer != nil {
		awaited = "a turn or a free call slot"
	}
	switch {
	case s.TooLate(q.nowUs(), j):
		q.reject(j, "waited for "+awaited+" of this service until too little of the timeout was left")
	case s.stale(q.nowUs(), j):
		q.reject(j, "waited longer than the prepare timeout for "+awaited+" of this service")
	case j.Validates && q.nowUs() > j.DeadlineUs:
		q.reject(j, "the transaction no longer waits for this validation")
	default:
		return false
	}
	return true
}

// work runs j and then the other calls queued for its service. There is one goroutine per slot in use,
// and none for queued calls. A worker that runs out of calls may stay idle for reuse.
func (q *Queue) work(j *job) {
	defer q.end()
	next := make(chan *job, 1)
	for {
		if j.queued && j.call.Watcher != nil {
			j.call.Watcher.Sent()
		}
		r := q.route(j)
		j.done(r)
		var ok bool
		j, ok = q.next(j, &r, next)
		if ok {
			continue
		}
		j, ok = <-next
		if !ok {
			return
		}
	}
}

// end must be the last call of each goroutine that is counted in q.running.
func (q *Queue) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running--
	if q.running == 0 {
		q.ended.Broadcast()
	}
}

// next passes finished's slot to a queued call of the same service. If there is none, the worker becomes
// idle, or its channel is closed to make it exit.
func (q *Queue) next(finished *job, r *rm.Result, worker chan *job) (*job, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := finished.service
	s.finish(q.nowUs(), finished, r)
	q.forget(finished)
	if j, ok := q.pop(s); ok { // nothing is queued after Close
		s.start(q.nowUs(), j)
		q.startWaiting(s) // retries may have earned another slot
		return j, true
	}
	q.settle(s)
	if q.closed || len(q.idle) >= maxIdleWorkers {
		close(worker)
	} else {
		q.idle = append(q.idle, worker)
	}
	return nil, false
}

// forget removes an ended call from q.undecided, unless a later one for the same branch has replaced
// it. q.mu must be held.
func (q *Queue) forget(j *job) {
	if precedesDecision(j.call) && q.undecided[j.branch()] == j {
		delete(q.undecided, j.branch())
	}
}

// reject reports to j's caller, asynchronously, that the call was never sent. q.mu must be held.
func (q *Queue) reject(j *job, why string) {
	q.forget(j)
	j.why = why
	q.rejected = append(q.rejected, j)
	if !q.rejecting {
		q.rejecting = true
		q.running++
		go q.reportRejected()
	}
}

func (q *Queue) reportRejected() {
	defer q.end()
	for {
		q.mu.Lock()
		batch := q.rejected
		q.rejected = nil
		if len(batch) == 0 {
			q.rejecting = false
			q.mu.Unlock()
			return
		}
		q.mu.Unlock()
		for _, j := range batch {
			j.done(rm.Result{Kind: rm.Indefinite, Reason: j.why, Undelivered: true, Cause: failure.Unsent})
		}
	}
}

// Close ends in-flight calls, rejects queued ones, and returns once the done of every earlier call has
// run. Later calls are rejected.
func (q *Queue) Close() {
	q.mu.Lock()
	q.closed = true
	for name, s := range q.services {
		for _, j := range s.Calls() {
			s.Remove(j)
			q.reject(j, "the coordinator is shutting down")
		}
		q.settle(s)
		delete(q.services, name)
	}
	for _, p := range q.pacers { // order does not matter: the timers are independent
		p.alarm.stop()
	}
	for _, worker := range q.idle {
		close(worker)
	}
	q.idle = nil
	q.mu.Unlock()
	for _, t := range q.transports {
		t.Close()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.running > 0 {
		q.ended.Wait()
	}
}

// InFlight returns the number of a shard's calls to a service that are in flight.
func (q *Queue) InFlight(service string, shard uint32) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for _, l := range lanesOf(service) {
		s := q.services[l]
		if s == nil {
			continue
		}
		for j := range s.active { // order does not matter: they are counted
			if j.call.Shard == shard && j.call.Phase != rm.List && j.call.Verify == nil {
				n++
			}
		}
	}
	return n
}

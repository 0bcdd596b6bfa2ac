package queue

import (
	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// job is one queued or in-flight call.
type job struct {
	call *rm.Call
	done func(rm.Result)
	flow.Call
	service  *service
	endpoint rm.Endpoint // the service's endpoint when the call started
	url      string      // where the call is being sent; guarded by Queue.mu
	instance string      // the instance at that URL; guarded likewise
	sentUs   int64       // when it was sent there; guarded likewise
	why      string      // set if the call was rejected
	started  bool        // it has had a slot
	queued   bool        // it could not start at once
	offer    flow.Offer  // with which it has taken its turn of a declared rate
	requests int         // how many requests the attempt has delivered; a status request may follow the call, for example
	attempt  Attempt     // used while the call is in flight
}

// branch identifies a branch, which has at most one current prepare, execute or do queued or in flight.
type branch struct {
	txn    txnid.ID
	number uint32
}

func (j *job) branch() branch { return branch{j.call.Txn, j.call.Branch} }

// lane identifies a set of queues and slots. A service has one for prepared branches, one for the actions
// of open transactions, another for such actions if they are external, one for its outbox, and one for validations.
// Each may be at a different address, and may hang or be flooded independently of the others.
type lane struct {
	service     string
	acts        bool
	external    bool
	afterCommit bool
	validates   bool
}

func laneOf(c *rm.Call) lane {
	return lane{c.Service, c.Phase.IsAction(), c.IsExternal(), c.AfterCommit, c.Phase == rm.Validate}
}

const lanesPerService = 5

func lanesOf(service string) [lanesPerService]lane {
	return [...]lane{
		{service: service},
		{service: service, acts: true},
		{service: service, acts: true, external: true},
		{service: service, acts: true, afterCommit: true},
		{service: service, acts: true, afterCommit: true, validates: true},
	}
}

func classOf(c *rm.Call) flow.Class {
	begins := c.Phase.DoesWork() || c.Phase == rm.Do
	retry := c.Failures > 0 || c.Inherited
	switch {
	case c.AfterCommit && c.Timeouts > 0:
		return flow.Hanging
	case begins && c.Urgent && !c.Inherited:
		return flow.Continuing
	case begins && c.Timeouts > 0:
		return flow.BeginningHung
	case c.Timeouts > 0:
		return flow.FinishingHung
	case begins && retry:
		return flow.BeginningRetry
	case begins && c.Continues:
		return flow.Continuing
	case begins && c.Background:
		return flow.Background
	case begins && c.Small:
		return flow.Small
	case begins:
		return flow.Beginning
	case retry:
		return flow.FinishingRetry
	case c.Tombstone:
		return flow.Tombstone
	}
	return flow.Finishing
}

func newJob(c *rm.Call, done func(rm.Result), nowUs int64) *job {
	j := &job{call: c, done: done}
	j.Call = flow.Call{Class: classOf(c), Failures: c.Failures, Works: precedesDecision(c), Action: c.Action}
	j.Undoes = c.Phase == rm.Undo && j.Class == flow.Finishing
	j.Validates, j.Delivers = c.Phase == rm.Validate, c.Phase == rm.Do && c.AfterCommit
	j.Costly = c.Phase == rm.Do && c.IsExternal() && !c.MayHaveRun
	j.Priority, j.Turns = priorityOf(c, j.Class), c.Turns
	j.Continues, j.Overloaded, j.QueuedUs = c.Continues, c.Overloaded, nowUs
	if c.OvertakesUs > 0 {
		j.OvertakesUs = nowUs - c.OvertakesUs
	}
	if c.TimeLeftUs > 0 {
		j.DeadlineUs = nowUs + c.TimeLeftUs
		j.TimeoutUs = c.TxnTimeoutUs
		j.ReserveUs = c.ReserveUs
	}
	return j
}

// service is one lane with its calls in flight. Queue.mu guards it.
type service struct {
	flow.Lane[*job]
	id       lane
	endpoint rm.Endpoint       // the latest known endpoint
	active   map[*job]struct{} // calls in flight
	backlog  backlog
	alarm    alarm
	pacer    *pacer // nil unless the service has a declared rate
}

func (s *service) setPacer(p *pacer) {
	s.pacer = p
	s.SetPaced(p != nil)
}

func (s *service) start(nowUs int64, j *job) {
	j.endpoint, j.url = s.endpoint, s.endpoint.URL(j.call)
	s.active[j] = struct{}{}
	j.started = true
	s.Start(nowUs, j)
	if s.pacer != nil {
		s.pacer.count(j)
	}
}

// finish frees the slot of a call.
func (s *service) finish(nowUs int64, j *job, r *rm.Result) {
	delete(s.active, j)
	if s.pacer != nil && j.requests > 1 && counts(j.call) {
		s.pacer.Charge(j.requests - 1)
	}
	firstTimeout := j.endpoint.Timeout(&rm.Call{Phase: j.call.Phase, Request: dispatch.Request{Action: j.call.Action}})
	abandoned := r.Kind == rm.Indefinite && !r.Responded && !r.Undelivered && j.attempt.AbandonReason() != ""
	moved := s.Finish(nowUs, j, flow.Outcome{
		Definite: r.Kind != rm.Indefinite, TimedOut: r.TimedOut || abandoned, Throttled: r.Cause == failure.RateLimited,
		TookUs: r.Took.Microseconds(), TimeoutUs: firstTimeout.Microseconds(),
	})
	if !moved {
		return
	}
	// The service's queue is moving. A timeout would only add a retry to it, and lose the response that is on its way.
	for other := range s.active { // order does not matter: each is extended independently
		if other.Follows(&j.Call) {
			other.attempt.extend()
		}
	}
}

// register adopts an endpoint unless a newer one is already known.
func (s *service) register(e rm.Endpoint) {
	if e.Version >= s.endpoint.Version {
		s.endpoint = e
		s.SetSlots(e.MaxInFlight)
	}
}

// stale reports whether a prepare or execute without a deadline has been queued for longer than an attempt's timeout.
func (s *service) stale(nowUs int64, j *job) bool {
	return j.call.Phase.DoesWork() && j.DeadlineUs == 0 && nowUs-j.QueuedUs > s.endpoint.PrepareTimeout.Microseconds()
}

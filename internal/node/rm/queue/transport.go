package queue

import (
	"cmp"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Transport implements one protocol for calling participants.
type Transport interface {
	// Send sends one request and interprets the response. Anything that is not a definite response under
	// the participant contract is rm.Indefinite. Send returns soon after the attempt's deadline. If this
	// transport does not reach the service, Send does nothing and mine is false.
	Send(a *Attempt, c *rm.Call, e *rm.Endpoint) (r rm.Result, mine bool)
	// Close ends every Send, and makes later ones fail.
	Close()
}

// send sends the call, followed by a status request if the response is doubtful or decides the
// transaction. The timeout starts here, so time in the queue is not charged to the participant.
func (q *Queue) send(j *job, instance string, e *rm.Endpoint) rm.Result {
	began := time.Now()
	c := j.call
	r := q.request(j, instance, e, c)
	// If the branch may have committed in one phase, the response to its rollback is what aborts the
	// transaction. "Done" must therefore come from a participant that keeps a tombstone, and not from a
	// gateway.
	decides := c.Phase == rm.Rollback && c.OnePhase && r.Kind == rm.Done
	switch {
	case !decides && !rm.Doubtful(c.Phase, &r):
	case e.StatusURL != "":
		query := *c
		query.Phase = rm.Status
		status := q.request(j, instance, e, &query)
		if decides {
			r = rm.Result{Kind: rm.Done, Reason: "rollback returned done"}
		}
		r = rm.Settled(c.Phase, &r, &status)
	case decides && r.Unknown: // reported as unknown; the shard accepts that once it has persisted for a while
		r = rm.Result{Kind: rm.Contradicts, Outcome: rm.OutcomeUnknown}
	}
	if r.Kind == rm.Indefinite && r.Cause.Public() == "" {
		r.Cause = cmp.Or(wire.ParseResponseCause(r.Reason), r.Cause, failure.Other)
	}
	if !r.Undelivered {
		r.Took = time.Since(began)
	}
	return r
}

// request sends one request through the first transport that reaches the service.
func (q *Queue) request(j *job, instance string, e *rm.Endpoint, c *rm.Call) rm.Result {
	a := j.attempt.begin(e.Timeout(c))
	for _, t := range q.transports {
		if r, mine := t.Send(a, c, e); mine {
			if !r.Undelivered {
				j.requests++
			}
			if r.Resent {
				j.requests++
			}
			return q.echoes.verify(instance, c, e, j.endpoint.UpdatedMs, &r)
		}
	}
	return rm.Result{Reason: "this version of the coordinator does not support the service's protocol", Undelivered: true}
}

package queue

import (
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/rm"
)

// This file keeps the calls of a service to its declared rate. A call that needs a turn waits in its lane as usual, but
// only pace starts it. Package flow decides when the node has a turn.

// Lender is where a node gets the turns of declared rates.
type Lender interface {
	// Lend sends a request to the service's lender, and returns within flow.LoanTimeoutUs.
	Lend(service string, request flow.LoanRequest) (flow.Loan, error)
	// Share returns the node's part of a rate whose lender is unreachable.
	Share() flow.Share
}

// pacer is the state of a service with a declared rate. Queue.mu guards it.
type pacer struct {
	flow.Pacer
	service  string
	lender   Lender
	nextLane flow.Rotation // index in lanesOf of the lane that gets the next turn, if priorities are equal
	alarm    alarm
	lag      flow.MessageLag
}

// SetRate sets the calls a second that a service accepts from the whole cluster. 0 removes the rate.
func (q *Queue) SetRate(service string, callsPerSecond float64, lender Lender) {
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.pacers[service]
	switch {
	case q.closed, p == nil && callsPerSecond == 0:
		return
	case callsPerSecond == 0:
		p.alarm.stop()
		delete(q.pacers, service)
		p = nil
	case p == nil:
		p = &pacer{service: service, lender: lender}
		q.pacers[service] = p
		fallthrough
	default:
		p.SetRate(callsPerSecond)
	}
	lanes := q.lanes(service)
	for _, s := range lanes {
		if s != nil {
			s.setPacer(p)
		}
	}
	for _, s := range lanes {
		if s != nil {
			q.startWaiting(s)
		}
	}
}

// Forecast predicts how long a new transaction would wait for its first turn, in the lane of c.
func (q *Queue) Forecast(c *rm.Call) flow.Forecast {
	service := c.Service
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.pacers[service]
	if p == nil {
		return flow.Forecast{}
	}
	var ahead []flow.Ahead
	if s := q.services[laneOf(c)]; s != nil {
		ahead = s.Ahead()
	}
	return p.Forecast(q.nowUs(), wantsOf(q.lanes(service)), ahead)
}

// lanes returns a service's lanes. Those that are idle are nil. q.mu must be held.
func (q *Queue) lanes(name string) (lanes [lanesPerService]*service) {
	for i, id := range lanesOf(name) {
		lanes[i] = q.services[id]
	}
	return lanes
}

func wantsOf(lanes [lanesPerService]*service) (wants flow.WaitingCalls) {
	for _, s := range lanes {
		if s != nil {
			wants = wants.Plus(s.Wants())
		}
	}
	return wants
}

// pace starts the calls whose turn has come, borrows further turns, and sets the timers. p may be nil. q.mu must be held.
func (q *Queue) pace(p *pacer) {
	if p == nil || q.closed || q.pacers[p.service] != p {
		return
	}
	// Everything here uses one reading of the clock. A turn that became due in between would look as if no call could use it.
	nowUs, lanes := q.nowUs(), q.lanes(p.service)
	q.useTurns(nowUs, p, lanes)
	if request, due := p.NextRequest(nowUs, wantsOf(lanes)); due {
		q.running++
		go q.borrow(p, request)
	}
	q.useTurns(nowUs, p, lanes) // without a lender, NextRequest adds turns itself
	for _, s := range lanes {
		if s != nil {
			q.settleLane(s)
		}
	}
	waiting := wantsOf(lanes)
	p.lag.Observe(nowUs, waiting, p.HasTurn(nowUs))
	if atUs := p.WakeAtUs(nowUs, waiting); atUs != p.alarm.atUs {
		q.setAlarm(&p.alarm, atUs, func() { q.pace(p) })
	}
}

func (q *Queue) useTurns(nowUs int64, p *pacer, lanes [lanesPerService]*service) {
	for p.HasTurn(nowUs) {
		j, ok := p.next(nowUs, lanes)
		if !ok {
			return
		}
		if q.rejectIfLate(j) { // the lane keeps its turn, or its expired calls would starve the others in it
			continue
		}
		if j.Priority == flow.ForNew {
			*p.nextLane.For(j.offer) = slices.Index(lanes[:], j.service) + 1
		}
		q.start(j)
	}
}

// next removes and returns the call with the best priority. The lanes alternate, so that messages and new work cannot starve
// each other.
func (p *pacer) next(nowUs int64, lanes [lanesPerService]*service) (*job, bool) {
	for _, offer := range p.Offers(wantsOf(lanes)) {
		for i := range lanes {
			at := (*p.nextLane.For(offer) + i) % len(lanes)
			if lanes[at] == nil {
				continue
			}
			if j, ok := lanes[at].NextFor(nowUs, offer); ok {
				j.offer = offer
				return j, true
			}
		}
	}
	return nil, false
}

func (q *Queue) borrow(p *pacer, request flow.LoanRequest) {
	defer q.end()
	loan, err := p.lender.Lend(p.service, request)
	q.mu.Lock()
	defer q.mu.Unlock()
	if err != nil {
		p.Fail(q.nowUs(), p.lender.Share())
	} else {
		p.Receive(q.nowUs(), loan)
	}
	q.pace(p)
}

// count spends a turn on a call that starts, or charges the call to later turns.
func (p *pacer) count(j *job) {
	switch {
	case j.Priority != flow.Exempt:
		p.UseTurn(&j.Call, j.offer)
		p.lag.Sent(&j.Call)
	case counts(j.call):
		p.Charge(1)
	}
}

// counts reports whether a call counts against a declared rate. Probes and listings do not.
func counts(c *rm.Call) bool { return c.Phase != rm.List && c.Verify == nil }

func priorityOf(c *rm.Call, class flow.Class) flow.Priority {
	switch {
	case class == flow.Tombstone: // the service has done no work, and the shard sends another call if a lock is needed
		return flow.ForNew
	case c.Check || !c.Phase.DoesWork() && !c.Phase.IsAction(): // locks are held until such a call has a response
		return flow.Exempt
	case c.Phase == rm.Undo && class == flow.Finishing:
		return flow.ForUndo
	case c.Continues, c.Urgent && c.Failures > 0:
		return flow.ForBegun
	}
	return flow.ForNew
}

// alarm is a timer that starts the calls that wait only for a time.
type alarm struct {
	timer *time.Timer
	atUs  int64 // 0 if the timer is not running
}

func (a *alarm) stop() {
	if a.timer != nil {
		a.timer.Stop()
	}
	*a = alarm{}
}

// setAlarm makes ring run at atUs, with q.mu held. An atUs of 0 only stops the alarm. q.mu must be held.
func (q *Queue) setAlarm(a *alarm, atUs int64, ring func()) {
	a.stop()
	if atUs == 0 {
		return
	}
	a.atUs = atUs
	a.timer = time.AfterFunc(time.Duration(atUs-q.nowUs())*time.Microsecond, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		ring()
	})
}

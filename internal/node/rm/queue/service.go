package queue

import (
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// job is one queued or in-flight call.
type job struct {
	call    *rm.Call
	done    func(rm.Result)
	class   class
	service *service
	end     rm.Endpoint // the service's endpoint when the call started
	url     string      // where the call is being sent; guarded by Queue.mu
	queued  time.Time   // set if the call had to wait
	why     string      // set if the call was rejected
	void    bool        // its branch was decided while it was queued
	started bool        // it has had a slot
	attempt Attempt     // used while the call is in flight

	latency              *latency // of its kind of work; may be nil
	number, servedBefore int      // latency.started and latency.served when it started
	amongFew             bool     // few other calls were in flight then
}

// branch identifies a branch, which has at most one current prepare, execute or do queued or in flight.
type branch struct {
	txn    txnid.ID
	number uint32
}

func (j *job) branch() branch { return branch{j.call.Txn, j.call.Branch} }

// lane identifies a set of queues and slots. A service has one for prepared branches, one for the actions
// of open transactions, one for its outbox, and one for validations. Each may be at a different address,
// and may hang or be flooded independently of the others.
type lane struct {
	service     string
	acts        bool
	afterCommit bool
	validates   bool
}

func laneOf(c *rm.Call) lane {
	return lane{c.Service, c.Phase.Acts(), c.AfterCommit, c.Phase == rm.Validate}
}

func lanesOf(service string) [4]lane {
	return [4]lane{
		{service: service},
		{service: service, acts: true},
		{service: service, acts: true, afterCommit: true},
		{service: service, acts: true, afterCommit: true, validates: true},
	}
}

// class is a kind of call that has its own queue and its own share of a lane's slots.
type class uint8

const (
	// finishing calls end transactions. They get a free slot first.
	finishing class = iota
	// continuing calls belong to transactions that already have work at the service. They come next, because new work
	// may be waiting for the connections and locks that those transactions hold.
	continuing
	// beginning calls do new work. So do batch calls, which take turns with them.
	beginning
	batch
	// finishingAgain and beginningAgain are the retries of those. They take turns with beginning calls.
	finishingAgain
	beginningAgain
	// finishingHung and beginningHung are the retries that have timed out before. Each may hold its slot for a
	// multiple of the timeout, so they are kept apart from the other retries.
	finishingHung
	beginningHung
	// tombstone calls roll back branches that were never sent. They get few slots while other calls wait.
	tombstone
	// hanging calls are outbox messages that have timed out before. They get a free slot last.
	hanging
	classes
)

// isFirstWork reports whether the class has the first attempts of calls that do work.
func (k class) isFirstWork() bool { return k == continuing || k == beginning || k == batch }

func classOf(c *rm.Call) class {
	begins := c.Phase.Works() || c.Phase == rm.Do
	retry := c.Failures > 0 || c.Inherited
	switch {
	case c.AfterCommit && c.Timeouts > 0:
		return hanging
	case begins && c.Timeouts > 0:
		return beginningHung
	case c.Timeouts > 0:
		return finishingHung
	case begins && retry:
		return beginningAgain
	case begins && c.Continues:
		return continuing
	case begins && c.Batch:
		return batch
	case begins:
		return beginning
	case retry:
		return finishingAgain
	case c.Tombstone:
		return tombstone
	}
	return finishing
}

// service holds the queues and slots of one lane. Queue.mu guards it.
//
// Invariant: len(active) <= maxInFlight, unless the limit was lowered while calls were running.
type service struct {
	maxInFlight int
	inFlight    [classes]int
	queues      [classes]fifo
	// earned is the number of slots that a class of retries has beyond its minimum. Each retry that gets a
	// definite response adds one and each that fails removes one, so a backlog drains quickly unless it is blocked.
	earned   [classes]int
	overtook [classes]bool // the latest call of the class did not come from the front of its queue
	turn     int           // index in takingTurns of the class that is next

	latencies map[workKind]*latency

	end    rm.Endpoint       // the latest known endpoint
	active map[*job]struct{} // calls in flight
}

var takingTurns = [...]class{beginning, batch, finishingAgain, beginningAgain, finishingHung, beginningHung, tombstone}

// share returns a fraction of the slots, and at least one.
func (s *service) share(divisor int) int { return max(s.maxInFlight/divisor, 1) }

// mayStart reports whether a call of the class may take a slot now.
//
// New work leaves a quarter of the slots free, and continuing calls and retries of finishing calls leave an eighth,
// so none can block the first attempt of a commit. In the outbox, that quarter keeps hanging messages from starving.
//
// Each class of retries has between an eighth and half of the slots. The minimum is small because a service has fewer
// database connections than slots, and a retry that waits for a lock holds one.
func (s *service) mayStart(k class) bool {
	work := s.inFlight[continuing] + s.inFlight[beginning] + s.inFlight[batch]
	work += s.inFlight[beginningAgain] + s.inFlight[beginningHung]
	others := work + s.inFlight[finishingAgain] + s.inFlight[finishingHung]
	roomForWork := work == 0 || others < s.maxInFlight-s.share(4)
	roomForRetry := s.inFlight[k] < s.share(8)+s.earned[k]
	switch {
	case len(s.active) >= s.maxInFlight:
		return false
	case k == beginning, k == batch:
		// Continuing calls that wait for their window need the service's capacity more.
		return roomForWork && (s.queues[continuing].len() == 0 || s.inFlight[k] < minWindow)
	case k == continuing:
		return roomForWork || others < s.maxInFlight-s.share(8)
	case k == tombstone:
		alone := s.waiting() == s.queues[k].len()
		return s.inFlight[k] < s.share(32) || alone && len(s.active) < s.share(4)
	case k == beginningAgain, k == beginningHung:
		return roomForWork && roomForRetry
	case k == finishingAgain, k == finishingHung:
		return roomForRetry && (s.inFlight[k] == 0 || others < s.maxInFlight-s.share(8))
	case k == hanging:
		return s.inFlight[k] < s.share(2)
	}
	return true
}

func (s *service) start(j *job) {
	j.end, j.url = s.end, s.end.URL(j.call)
	s.active[j] = struct{}{}
	s.inFlight[j.class]++
	j.started = true
	j.latency.start(j)
}

// finish frees the slot of a call.
func (s *service) finish(j *job, r *rm.Result) {
	k := j.class
	j.latency.finish(j, r)
	delete(s.active, j)
	s.inFlight[k]--
	if r.Kind != rm.Indefinite {
		s.earned[k] = min(s.earned[k]+1, s.share(2)-s.share(8))
	} else {
		s.earned[k] = max(s.earned[k]-1, 0)
	}
}

// register adopts an endpoint unless a newer one is already known.
func (s *service) register(e rm.Endpoint) {
	if e.Version >= s.end.Version {
		s.end = e
		s.maxInFlight = max(e.MaxInFlight, 1)
	}
}

// tooLate reports whether a queued call's response would come after its transaction's timeout, while other calls
// could use the slot.
func (s *service) tooLate(j *job) bool {
	if j.latency == nil || j.call.TimeLeft == 0 || s.waiting() == 0 {
		return false
	}
	left := j.call.TimeLeft - time.Since(j.queued)
	return left < j.latency.average*3/2
}

// stale reports whether a prepare or execute without a deadline has been queued for longer than an attempt's timeout.
func (s *service) stale(j *job) bool {
	return j.call.Phase.Works() && j.call.TimeLeft == 0 && time.Since(j.queued) > s.end.PrepareTimeout
}

// pop returns the waiting call to start next.
func (s *service) pop() (*job, bool) {
	if s.ready(finishing) {
		return s.queues[finishing].pop(), true
	}
	if s.ready(continuing) {
		return s.queues[continuing].pop(), true
	}
	for i := range takingTurns {
		if at := (s.turn + i) % len(takingTurns); s.ready(takingTurns[at]) {
			s.turn = at + 1
			return s.popFrom(takingTurns[at]), true
		}
	}
	if s.ready(hanging) {
		return s.queues[hanging].pop(), true
	}
	return nil, false
}

// popFrom returns the next call of a class. Every other retry is the one most likely to succeed, so that a commit that
// has failed once does not keep its keys locked until all blocked calls have had their turn.
func (s *service) popFrom(k class) *job {
	retries := !k.isFirstWork() && k != tombstone
	s.overtook[k] = retries && !s.overtook[k]
	if s.overtook[k] {
		return s.queues[k].popLikeliest()
	}
	return s.queues[k].pop()
}

func (s *service) ready(k class) bool {
	f := &s.queues[k]
	return f.len() > 0 && s.hasRoomFor(f.jobs[f.head])
}

func (s *service) hasRoomFor(j *job) bool { return s.mayStart(j.class) && j.latency.allows() }

func (s *service) waiting() (n int) {
	for k := range classes {
		n += s.queues[k].len()
	}
	return n
}

func (s *service) idle() bool { return len(s.active) == 0 && s.waiting() == 0 }

// fifo is a slice-backed queue. It releases its memory when it becomes empty.
type fifo struct {
	jobs []*job
	head int
}

func (f *fifo) len() int { return len(f.jobs) - f.head }

func (f *fifo) push(j *job) {
	if f.head > 64 && f.head > len(f.jobs)/2 {
		n := copy(f.jobs, f.jobs[f.head:])
		clear(f.jobs[n:])
		f.jobs, f.head = f.jobs[:n], 0
	}
	f.jobs = append(f.jobs, j)
}

// maxOvertakers is how many of the newest calls popLikeliest considers.
const maxOvertakers = 256

// popLikeliest removes the newest of the retries with the fewest failures. An inherited call counts as failed once.
func (f *fifo) popLikeliest() *job {
	best := len(f.jobs) - 1
	for i := best - 1; i >= max(f.head, len(f.jobs)-maxOvertakers) && f.jobs[best].call.Failures > 1; i-- {
		if f.jobs[i].call.Failures < f.jobs[best].call.Failures {
			best = i
		}
	}
	if best == f.head {
		return f.pop()
	}
	j := f.jobs[best]
	f.jobs = slices.Delete(f.jobs, best, best+1)
	return j
}

func (f *fifo) pop() *job {
	j := f.jobs[f.head]
	f.jobs[f.head] = nil
	f.head++
	if f.head == len(f.jobs) {
		*f = fifo{}
	}
	return j
}

package queue

import (
	"time"

	"github.com/assent-tx/assent/internal/rm"
	"github.com/assent-tx/assent/internal/txnid"
)

// job is one queued or in-flight call.
type job struct {
	call    *rm.Call
	done    func(rm.Result)
	service *service
	end     rm.Endpoint // the service's endpoint when the call started
	url     string      // where the call is being sent; guarded by Queue.mu
	queued  time.Time   // set if the call had to wait
	why     string      // set if the call was rejected
	void    bool        // its branch was decided while it was queued
	attempt Attempt     // used while the call is in flight
}

// branch identifies a branch, which has at most one current prepare or execute queued or in flight.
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

// The classes, in the order in which they get a free slot.
const (
	// finishing calls end transactions.
	finishing class = iota
	// beginning calls do new work. Unlike a prepare or execute, a do is never dropped for waiting too
	// long: its response is needed even if its transaction has aborted in the meantime.
	beginning
	// hanging calls are outbox messages that have timed out before.
	hanging
	classes
)

func classOf(c *rm.Call) class {
	switch {
	case c.AfterCommit && c.Timeouts > 0:
		return hanging
	case c.Phase.Works() || c.Phase == rm.Do:
		return beginning
	}
	return finishing
}

// service holds the queues and slots of one lane. Queue.mu guards it.
//
// Invariant: inFlight[k] <= limits[k], and the total in flight <= maxInFlight, unless the limit was
// lowered while calls were running.
type service struct {
	maxInFlight int
	limits      [classes]int
	inFlight    [classes]int
	queues      [classes]fifo

	end    rm.Endpoint       // the latest known endpoint
	active map[*job]struct{} // calls in flight
}

// setLimit withholds a quarter of the slots (at least one, if there are two) from beginning calls. In the
// outbox, that quarter keeps hanging messages from starving. They get at most half of the slots.
func (s *service) setLimit(maxInFlight int) {
	n := max(maxInFlight, 1)
	s.maxInFlight = n
	s.limits = [classes]int{finishing: n, beginning: max(n-max(n/4, 1), 1), hanging: max(n/2, 1)}
}

func (s *service) mayStart(k class) bool {
	return len(s.active) < s.maxInFlight && s.inFlight[k] < s.limits[k]
}

func (s *service) start(j *job) {
	j.end, j.url = s.end, s.end.URL(j.call)
	s.active[j] = struct{}{}
	s.inFlight[classOf(j.call)]++
}

func (s *service) finish(j *job) {
	delete(s.active, j)
	s.inFlight[classOf(j.call)]--
}

// register adopts an endpoint unless a newer one is already known.
func (s *service) register(e rm.Endpoint) {
	if e.Version >= s.end.Version {
		s.end = e
		s.setLimit(e.MaxInFlight)
	}
}

// queue returns the queue for a call's class.
func (s *service) queue(c *rm.Call) *fifo { return &s.queues[classOf(c)] }

// pop returns the waiting call to start next.
func (s *service) pop() (*job, bool) {
	for k := range classes {
		if s.queues[k].len() > 0 && s.mayStart(k) {
			return s.queues[k].pop(), true
		}
	}
	return nil, false
}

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

func (f *fifo) pop() *job {
	j := f.jobs[f.head]
	f.jobs[f.head] = nil
	f.head++
	if f.head == len(f.jobs) {
		*f = fifo{}
	}
	return j
}

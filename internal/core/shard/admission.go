package shard

import (
	"iter"
	"math/bits"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/fault/mutant"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// This file rejects new work that would wait too long for its timeout, before the work is logged. Otherwise every
// transaction under overload would reach the front of a queue just as it expires, and none would commit.
//
// The leader has a backlog for each queue that its transactions wait in. A service has several, since one of its
// actions may be slow or failing while the others are not. Decisions, checks and messages are neither counted nor rejected.

// Demand describes what a request will wait for, so that the shard need not decode its command. A request without
// one is not judged by waiting time.
type Demand struct {
	TimeoutMs uint32         // of a new transaction; a step has what is left of it
	Lanes     []Lane         // the calls before the decision, each lane once
	Foreign   []txn.LockPart // the locks at other shards
	Decider   string         // the service in decided_by, or empty
	FailFast  bool           // see fail_fast.go
}

// Lane identifies the calls to one action of a service, or to its prepared branches if Action is empty.
type Lane struct{ Service, Action string }

// The values of the detail "cause" in a rejection say what is overloaded.
const (
	CauseService = "service"
	CauseKey     = "key"
	CauseNode    = "node"
	CauseShare   = "share"  // see shares.go
	CauseMemory  = "memory" // see memory.go

	CauseServiceDown = "service_down"
)

const (
	// A transaction waits for its node several times: for each record and each response.
	nodeWaits = 4
	// The first step of an interactive transaction leaves time for others, and gets this fraction of what is left.
	// Later steps get half as much again, because their rejection wastes the earlier ones.
	firstStepDivisor, laterStepDivisor = 6, 4
	// A submission with a longer timeout than this is part of a batch. Its calls have their own queue.
	batchTimeoutMs = 60_000

	minRetryAfterMs, maxRetryAfterMs = 200, 5000
)

// queueID identifies a backlog.
type queueID struct {
	cause string
	name  string // of the service or the key

	// The fields below keep apart the calls to a service that may wait for different times.

	action string
	// timeouts is the order of magnitude of the timeouts. Slow operations tend to have longer ones.
	timeouts int
	// continues is true for the further calls of a transaction, which go ahead of first calls.
	continues bool
}

func serviceQueue(l Lane, timeoutMs uint32, continues bool) queueID {
	timeouts := bits.Len32(timeoutMs)
	if timeoutMs > batchTimeoutMs {
		timeouts++ // never shared with calls that are not part of a batch
	}
	return queueID{cause: CauseService, name: l.Service, action: l.Action, timeouts: timeouts, continues: continues}
}

// backlogs holds the leader's backlogs.
type backlogs struct {
	byQueue map[queueID]*backlog
	// pruneAt is the size of byQueue at which idle backlogs are next removed.
	pruneAt int
}

func (s *Shard) backlog(q queueID) *backlog {
	all := &s.backlogs
	if b := all.byQueue[q]; b != nil {
		return b
	}
	if len(all.byQueue) >= all.pruneAt {
		for other, b := range all.byQueue { // order does not matter: the entries are independent
			if b.length == 0 && !b.overloaded(s.now.MonoUs) {
				delete(all.byQueue, other)
			}
		}
		all.pruneAt = 1024 + 2*len(all.byQueue)
	}
	b := &backlog{isLog: q.cause == CauseNode}
	all.byQueue[q] = b
	return b
}

// newWork is a submission, a begin or a step that has not been accepted yet.
type newWork struct {
	*Demand
	locks []lock.Need // at this shard
	owner string
	run   *run // nil unless it is a step
}

// userOf returns the user that the work counts as in a queue. All services share the node.
func (w *newWork) userOf(q queueID) user {
	if q.cause == CauseNode && len(w.Lanes) > 0 {
		return user{w.owner, w.Lanes[0].Service}
	}
	return user{owner: w.owner}
}

// queues iterates over the queues in which the work would join the back.
func (w *newWork) queues() iter.Seq[queueID] {
	return func(yield func(queueID) bool) {
		timeoutMs := w.TimeoutMs
		if w.run != nil {
			timeoutMs = w.run.t.TimeoutMs
		}
		for _, l := range w.Lanes {
			if w.run.uses(l) {
				continue
			}
			if !yield(serviceQueue(l, timeoutMs, false)) || !yield(serviceQueue(l, timeoutMs, true)) {
				return
			}
		}
		keys := func(needs []lock.Need) bool {
			for _, n := range needs {
				if !yield(queueID{cause: CauseKey, name: n.Key}) {
					return false
				}
			}
			return true
		}
		for _, part := range w.Foreign {
			if !keys(part.Needs) {
				return
			}
		}
		if keys(w.locks) && w.run == nil {
			yield(queueID{cause: CauseNode})
		}
	}
}

// uses reports whether a transaction has a branch in a lane. r may be nil.
func (r *run) uses(l Lane) bool {
	if r == nil {
		return false
	}
	for i := range r.t.Branches {
		if r.lane(i) == l {
			return true
		}
	}
	return false
}

func (r *run) lane(i int) Lane {
	b := &r.t.Branches[i]
	if b.Act == nil {
		return Lane{Service: b.Service}
	}
	return Lane{b.Service, b.Act.Name}
}

// budgetUs returns the time against which the wait of new work in a queue is judged.
func (s *Shard) budgetUs(w *newWork, q queueID) int64 {
	us := int64(w.TimeoutMs) * 1000
	switch {
	case w.run != nil && len(w.run.t.Steps) > 0:
		us = (w.run.deadlineUs - s.now.MonoUs) / laterStepDivisor
	case w.run != nil:
		us = (w.run.deadlineUs - s.now.MonoUs) / firstStepDivisor
	case q.cause == CauseNode:
		us /= nodeWaits
	}
	if q.action != "" && s.cfg.MaxPreparedUs > 0 && w.prepares() {
		us = min(us, s.cfg.MaxPreparedUs)
	}
	return max(us, 0)
}

func (w *newWork) prepares() bool {
	for _, l := range w.Lanes {
		if l.Action == "" {
			return true
		}
	}
	return false
}

// admitWork returns an error if new work must be rejected for its share or its wait. Otherwise it counts the work as
// accepted, so it must be the last check.
func (s *Shard) admitWork(w *newWork) *reason.Error {
	if err := s.checkDecider(w.Decider); err != nil {
		return err
	}
	if err := s.admitVoters(w.Demand); err != nil {
		return err
	}
	if err := s.checkShares(w); err != nil {
		return err
	}
	if w.TimeoutMs == 0 && w.run == nil || mutant.On("admission-ignores-waiting") {
		s.shares.add(w)
		return nil
	}
	nowUs := s.now.MonoUs
	paced := false
	for q := range w.queues() {
		b := s.backlogs.byQueue[q]
		if b == nil || len(b.periods) == 0 {
			continue
		}
		if q.cause == CauseKey && w.run.overtakesAt(q.name) {
			continue
		}
		if waitUs, limitUs := b.judge(nowUs, s.budgetUs(w, q), w.userOf(q)); waitUs > limitUs {
			return overloaded(s.culprit(q, b), waitUs/1000, limitUs/1000)
		}
		paced = paced || b.overloaded(nowUs)
	}
	if paced {
		for q := range w.queues() {
			if b := s.backlogs.byQueue[q]; b != nil {
				b.accepted(nowUs, s.budgetUs(w, q))
			}
		}
	}
	s.shares.add(w)
	return nil
}

// culprit returns the queue to blame for the wait in another. A node without CPU time also slows its calls to healthy services.
func (s *Shard) culprit(q queueID, b *backlog) queueID {
	id := queueID{cause: CauseNode}
	if node := s.backlogs.byQueue[id]; node != nil && len(node.periods) > 0 && nodeWaits*node.waitUs > b.waitUs {
		return id
	}
	return q
}

func overloaded(q queueID, waitMs, limitMs int64) *reason.Error {
	const (
		wait  = " is overloaded: new work would wait about %d ms, and this transaction's timeout allows %d ms"
		retry = "retry later, or set a longer timeout if the work can wait; "
	)
	var err *reason.Error
	details := map[string]string{"cause": q.cause}
	switch q.cause {
	case CauseService:
		err = reason.New(reason.Overloaded, retry+"transactions that do not use the service are not affected",
			"service %q"+wait, q.name, waitMs, limitMs)
		details["service"] = q.name
	case CauseKey:
		err = reason.New(reason.Overloaded, retry+"finer-grained keys or reservations allow more throughput",
			"the lock on %q"+wait, q.name, waitMs, limitMs)
		details["service"] = lock.Service(q.name)
	default:
		err = reason.New(reason.Overloaded, retry+"the node needs more CPU time or a faster disk", "the coordinator"+wait, waitMs, limitMs)
	}
	err.Details = details
	err.RetryAfterMs = uint32(min(max(waitMs-limitMs, minRetryAfterMs), maxRetryAfterMs))
	return err
}

// scheduleCall sets the fields by which the driver orders a call among others, and tracks the call's wait.
func (s *Shard) scheduleCall(r *run, i int, c *Call) {
	b := &r.branches[i]
	switch c.Phase {
	case PhaseRollback, PhaseUndo:
		b.place.leave()
		untouched := !b.sent && i >= r.inheritedBranches && !r.t.Branches[i].Own
		c.Tombstone = untouched && !s.st.Contended(r.t.ID, c.Service)
	case PhaseExecute, PhasePrepare, PhaseDo:
		if r.t.Status.Decided() || r.isCheck(i) {
			b.place.leave()
			return
		}
		c.TimeLeftUs = max(r.deadlineUs-s.now.MonoUs, 0)
		c.Batch = r.isBatch()
		c.Continues = c.Own || r.sentTo(c.Service)
		if b.place.in == nil {
			b.place = s.backlog(serviceQueue(r.lane(i), r.t.TimeoutMs, c.Continues)).enter(s.now.MonoUs)
		}
	case PhaseCommit, PhaseValidate:
	}
}

// sentTo reports whether a call of the transaction has already had its turn at a service.
func (r *run) sentTo(service string) bool {
	for i := range r.branches {
		if r.branches[i].sent && r.t.Branches[i].Service == service {
			return true
		}
	}
	return false
}

// callEnded measures the wait of a branch's call. A call keeps its place through retries, because an overloaded service
// may respond with errors or not in time.
func (s *Shard) callEnded(r *run, ev *CallDone) {
	b := &r.branches[ev.Branch]
	switch {
	case ev.Answer != Indefinite && b.sent:
		b.place.served(s.now.MonoUs, s.now.MonoUs-b.place.enteredUs)
	case ev.Answer != Indefinite:
		b.place.served(s.now.MonoUs, ev.TookUs)
	case !ev.TimedOut && !ev.Unsent:
		b.place.fail()
	}
	b.sent = b.sent || !ev.Unsent
}

func (r *run) isBatch() bool { return !r.t.Interactive && r.t.TimeoutMs > batchTimeoutMs }

// beginning is a new transaction's place in the node's backlog.
type beginning struct {
	place
	user user
}

// awaitRecord tracks the wait of a new transaction for its first record, which has just been queued.
func (s *Shard) awaitRecord(ev *Submit, w *newWork) {
	q := queueID{cause: CauseNode}
	s.beginning[ev.ID] = beginning{s.backlog(q).enter(s.now.MonoUs), w.userOf(q)}
}

// recorded ends that wait, whatever the record's effect.
func (s *Shard) recorded(e *txn.Effect) {
	p := s.beginning[e.ID]
	p.served(s.now.MonoUs, s.now.MonoUs-p.enteredUs)
	delete(s.beginning, e.ID)
}

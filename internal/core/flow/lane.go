package flow

// Class is a kind of call that has its own queue and its own share of a lane's slots.
type Class uint8

// The classes.
const (
	// Finishing calls end transactions. They get a free slot first.
	Finishing Class = iota
	// Continuing calls belong to transactions that already have work at the service. They come next, because new work
	// may be waiting for the connections and locks that those transactions hold.
	Continuing
	// Beginning calls do new work. So do the calls of batches and of small users, which take turns with them.
	Beginning
	Batch
	Small
	// Tombstone calls roll back branches that have done no work. They get one slot while the service is busy.
	Tombstone
	// Hanging calls are outbox messages that have timed out before. They get a free slot last.
	Hanging
	// FinishingAgain and BeginningAgain are retries. They take turns with beginning calls.
	FinishingAgain
	BeginningAgain
	// FinishingHung and BeginningHung are the retries that have timed out before. Each may hold its slot for a
	// multiple of the timeout, so they are kept apart from the other retries.
	FinishingHung
	BeginningHung
	classes

	firstRetry = FinishingAgain
)

var takingTurns = [...]Class{Beginning, Batch, Small, FinishingAgain, BeginningAgain, FinishingHung, BeginningHung, Tombstone}

// Each of these divisors gives a part of a lane's slots. Every part is at least one slot.
const (
	// New work leaves one part free, and continuing calls and retries of finishing calls a smaller one, so none can block
	// the first attempt of a commit. In the outbox, the first keeps hanging messages from starving.
	newWorkLeaves, continuingLeaves = 4, 8
	// A class of retries starts with few slots, because a service has fewer database connections than slots, and a retry
	// that waits for a lock holds one. Hanging messages have as many as retries can earn.
	retriesAtLeast, retriesAtMost = 8, 2
)

// Call is what a lane knows about a call. Users embed it.
type Call struct {
	Class Class
	// Failures counts its earlier attempts.
	Failures uint32
	// Works is true if it does work for an undecided transaction: an execute, a prepare, or the do of Action.
	Works  bool
	Action string
	// DeadlineUs is when its transaction times out, or 0 if the response is needed regardless.
	DeadlineUs int64
	// ReserveUs is the time that its transaction should have left to be worth starting under overload. It may be 0.
	ReserveUs int64

	order   Retry
	latency *latency // nil unless Works
	sample  sample
}

func (c *Call) call() *Call   { return c }
func (c *Call) retry() *Retry { return &c.order }

// Scheduled is a pointer to a struct that embeds Call.
type Scheduled interface {
	Retried
	call() *Call
}

// Lane decides which call to a service gets a free slot. Its zero value has no slots.
//
// Invariant: active <= slots, unless the limit was lowered while calls were running.
type Lane[T Scheduled] struct {
	slots, active, waiting int
	inFlight               [classes]int

	queues  [firstRetry]fifo[T]
	retries [classes - firstRetry]retryClass[T]
	queued  int64 // numbers the retries in their order of arrival
	turn    int   // index in takingTurns of the class that is next

	// Until overloadedUntilUs, calls are running out of time in the queues.
	overloadedUntilUs int64

	latencies map[workKind]*latency
}

type retryClass[T Scheduled] struct {
	Retries[T]
	// earned is the number of slots beyond the minimum. Each retry that gets a definite response adds one and each that
	// fails removes one, so a backlog drains quickly unless it is blocked.
	earned int
	// overtook is true if the latest call was the likeliest one. Every other one is, so that a commit that has failed once
	// does not keep its keys locked until all blocked calls have had their turn.
	overtook bool
}

// SetSlots sets how many calls may be in flight.
func (l *Lane[T]) SetSlots(n int) { l.slots = max(n, 1) }

// Idle reports whether no call is waiting or in flight.
func (l *Lane[T]) Idle() bool { return l.active == 0 && l.waiting == 0 }

// Waiting returns the number of waiting calls of a class.
func (l *Lane[T]) Waiting(k Class) int {
	if k >= firstRetry {
		return l.retries[k-firstRetry].Len()
	}
	return l.queues[k].len()
}

// MayStart reports whether a new call need not wait. The caller then calls Start, and otherwise Add.
func (l *Lane[T]) MayStart(call T) bool { return l.waiting == 0 && l.hasRoomFor(call.call()) }

// Add puts a call into its queue.
func (l *Lane[T]) Add(call T) {
	l.waiting++
	c := call.call()
	if c.Class < firstRetry {
		l.queues[c.Class].push(call)
		return
	}
	l.queued++
	c.order = Retry{DueUs: l.queued, Failures: max(c.Failures, 1)} // an inherited call counts as failed once
	r := &l.retries[c.Class-firstRetry]
	r.Add(call)
	r.Advance(l.queued)
}

// Next removes the waiting call that may start now, if there is one. The caller starts it, or reports it as unsent.
func (l *Lane[T]) Next() (call T, ok bool) {
	if l.waiting == 0 {
		return call, false
	}
	for _, k := range [...]Class{Finishing, Continuing} {
		if l.ready(k) {
			return l.take(k), true
		}
	}
	for i := range takingTurns {
		if at := (l.turn + i) % len(takingTurns); l.ready(takingTurns[at]) {
			l.turn = at + 1
			return l.take(takingTurns[at]), true
		}
	}
	if l.ready(Hanging) {
		return l.take(Hanging), true
	}
	return call, false
}

// Remove passes each waiting call to drop, and removes those for which it returns true.
func (l *Lane[T]) Remove(drop func(T) bool) {
	for k := range classes {
		for range l.Waiting(k) { // a full rotation keeps the order
			call := l.takeOldest(k)
			if !drop(call) {
				l.Add(call)
			}
		}
	}
}

func (l *Lane[T]) ready(k Class) bool {
	switch {
	case l.Waiting(k) == 0:
		return false
	case k >= firstRetry:
		return l.hasRoomFor(l.retries[k-firstRetry].Oldest().call())
	}
	return l.hasRoomFor(l.queues[k].first().call())
}

func (l *Lane[T]) take(k Class) T {
	if k < firstRetry {
		return l.takeOldest(k)
	}
	r := &l.retries[k-firstRetry]
	r.overtook = !r.overtook
	if !r.overtook {
		return l.takeOldest(k)
	}
	l.waiting--
	call := r.Likeliest()
	r.Remove(call)
	return call
}

func (l *Lane[T]) takeOldest(k Class) T {
	l.waiting--
	if k < firstRetry {
		return l.queues[k].pop()
	}
	r := &l.retries[k-firstRetry]
	call := r.Oldest()
	r.Remove(call)
	return call
}

func (l *Lane[T]) part(divisor int) int { return max(l.slots/divisor, 1) }

func (l *Lane[T]) hasRoomFor(c *Call) bool { return l.hasSlotFor(c.Class) && l.latencyOf(c).allows() }

func (l *Lane[T]) hasSlotFor(k Class) bool {
	work := l.inFlight[Continuing] + l.inFlight[Beginning] + l.inFlight[Batch] + l.inFlight[Small]
	work += l.inFlight[BeginningAgain] + l.inFlight[BeginningHung]
	others := work + l.inFlight[FinishingAgain] + l.inFlight[FinishingHung]
	roomForWork := work == 0 || others < l.slots-l.part(newWorkLeaves)
	roomToContinue := others < l.slots-l.part(continuingLeaves)
	roomForRetry := k >= firstRetry && l.inFlight[k] < l.part(retriesAtLeast)+l.retries[k-firstRetry].earned
	switch {
	case l.active >= l.slots:
		return false
	case k == Beginning, k == Batch, k == Small:
		// Continuing calls that wait for their window need the service's capacity more.
		return roomForWork && (l.Waiting(Continuing) == 0 || l.inFlight[k] < minWindow)
	case k == Continuing:
		return roomForWork || roomToContinue
	case k == Tombstone:
		// A flood leaves thousands, and a service may have far more slots than workers. They must not queue inside it.
		alone := l.waiting == l.Waiting(k) && l.active < min(l.part(newWorkLeaves), minWindow)
		return alone || l.inFlight[k] == 0
	case k == BeginningAgain, k == BeginningHung:
		return roomForWork && roomForRetry
	case k == FinishingAgain, k == FinishingHung:
		return roomForRetry && (l.inFlight[k] == 0 || roomToContinue)
	case k == Hanging:
		return l.inFlight[k] < l.part(retriesAtMost)
	}
	return true
}

// TooLate reports whether a call from Next should leave its slot to the others, because its response would come after
// its transaction's timeout. While that keeps happening, each transaction would start just in time for its next call to
// be too late. So it must then have its reserve as well.
func (l *Lane[T]) TooLate(nowUs int64, call T) bool {
	c := call.call()
	if !c.Works || c.DeadlineUs == 0 || l.waiting == 0 {
		return false
	}
	neededUs := withMargin(l.latencyOf(c).averageUs)
	if nowUs < l.overloadedUntilUs {
		neededUs = max(neededUs, c.ReserveUs)
	}
	if c.DeadlineUs-nowUs >= neededUs {
		return false
	}
	if c.Failures == 0 { // a retry may be late for a reason of its own
		l.overloadedUntilUs = nowUs + overloadLastsUs
	}
	return true
}

// Start gives a slot to a call.
func (l *Lane[T]) Start(call T) {
	c := call.call()
	l.active++
	l.inFlight[c.Class]++
	if c.Works {
		c.sample = l.latencyOf(c).start(l.active)
	}
}

// Outcome is how a call has ended.
type Outcome struct {
	Definite, TimedOut bool
	// TookUs is the time to a definite response, and TimeoutUs the timeout of a first attempt.
	TookUs, TimeoutUs int64
}

// Finish frees the slot of a call.
func (l *Lane[T]) Finish(call T, o Outcome) {
	c := call.call()
	l.active--
	l.inFlight[c.Class]--
	if c.Works {
		c.latency.finish(c.sample, o, l.slots)
	}
	if c.Class < firstRetry {
		return
	}
	r := &l.retries[c.Class-firstRetry]
	if o.Definite {
		r.earned = min(r.earned+1, l.part(retriesAtMost)-l.part(retriesAtLeast))
	} else {
		r.earned = max(r.earned-1, 0)
	}
}

// workKind separates the work of a lane that may take different times.
type workKind struct {
	action    string
	continues bool
}

// latencyOf returns the latency of a call's kind of work, or nil if it does none.
func (l *Lane[T]) latencyOf(c *Call) *latency {
	if !c.Works || c.latency != nil {
		return c.latency
	}
	kind := workKind{c.Action, c.Class == Continuing}
	if l.latencies == nil {
		l.latencies = map[workKind]*latency{}
	}
	if l.latencies[kind] == nil {
		l.latencies[kind] = &latency{}
	}
	c.latency = l.latencies[kind]
	return c.latency
}

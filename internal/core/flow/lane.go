package flow

import "container/list"

// Class is a kind of call that has its own queue and its own share of a lane's slots.
type Class uint8

// The classes.
const (
	// Finishing calls end transactions. They get a free slot first.
	Finishing Class = iota
	// Continuing calls belong to transactions that already have work at the service. They come next, because new work
	// may be waiting for the connections and locks that those transactions hold. Urgent calls are in this class too.
	Continuing
	// Beginning calls do new work. So do the calls of background work and of small users, which take turns with them.
	Beginning
	Background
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

// begins reports whether the class has first attempts at new work.
func (k Class) begins() bool { return k == Beginning || k == Background || k == Small }

var takingTurns = [...]Class{Beginning, Background, Small, FinishingAgain, BeginningAgain, FinishingHung, BeginningHung, Tombstone}

// Each of these divisors gives a part of a lane's slots. Every part is at least one slot.
const (
	// New work leaves one part free, and continuing calls and retries of finishing calls a smaller one, so none can block
	// the first attempt of a commit. In the outbox, the first keeps hanging messages from starving.
	newWorkLeaves, continuingLeaves = 4, 8
	// A class of retries starts with few slots, because a service has fewer database connections than slots, and a retry
	// that waits for a lock holds one. Hanging messages have as many as retries can earn.
	retriesAtLeast, retriesAtMost = 8, 2
	// An action that has fewer slots than this goes ahead of those that have more.
	quietAction = 8
)

// maxTombstones limits the tombstones in flight at a service that has no other calls waiting.
const maxTombstones = 8

// Call is what a lane knows about a call. Users embed it.
type Call struct {
	Class Class
	// Failures counts its earlier attempts.
	Failures uint32
	// Works is true if it does work for an undecided transaction: an execute, a prepare, or the do of Action.
	Works  bool
	Action string
	// Undoes is true for the first attempt of an undo of Action.
	Undoes bool
	// Continues is true if its transaction already has work at the service.
	Continues bool
	// QueuedUs is when it was made.
	QueuedUs int64
	// DeadlineUs is when its transaction times out, after TimeoutUs. Both are 0 if the response is needed regardless.
	DeadlineUs, TimeoutUs int64
	// ReserveUs is the time that its transaction should have left to be worth starting under overload. It may be 0.
	ReserveUs int64
	// Overloaded is true if work like it is being rejected. The calls of its line from before OvertakesUs are set aside.
	Overloaded  bool
	OvertakesUs int64

	// While it waits, it is either the element of a line, or in a Retries.
	waits   bool
	line    lineKey
	element *list.Element
	order   Retry

	action *action // nil unless limited
	sample sample
}

func (c *Call) call() *Call   { return c }
func (c *Call) retry() *Retry { return &c.order }

// limited reports whether the state of the call's action decides when it may start.
func (c *Call) limited() bool { return c.Works || c.Undoes }

// Follows reports whether a call in flight was sent with or after another that has the same window.
func (c *Call) Follows(other *Call) bool {
	return c.action == other.action && c.Continues == other.Continues && c.sample.startedUs >= other.sample.startedUs-togetherUs
}

// Scheduled is a pointer to a struct that embeds Call.
type Scheduled interface {
	Retried
	call() *Call
}

// Lane decides which call to a service gets a free slot.
//
// Invariant: active <= slots, unless the limit was lowered while calls were running.
type Lane[T Scheduled] struct {
	slots, active, waiting int
	inFlight               [classes]int

	queues  [firstRetry]lines[T]
	retries [classes - firstRetry]retryClass[T]
	queued  int64 // numbers the retries in their order of arrival
	turn    int   // index in takingTurns of the class that is next

	// Until overloadedUntilUs, calls are running out of time in the queues.
	overloadedUntilUs int64

	profile *Profile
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

// NewLane returns a lane without slots. The profile must not be in use by another lane.
func NewLane[T Scheduled](nowUs int64, p *Profile) Lane[T] {
	p.resume(nowUs)
	return Lane[T]{profile: p}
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
	return l.queues[k].waiting
}

// MayStart reports whether a new call need not wait. The caller then calls Start, and otherwise Add.
func (l *Lane[T]) MayStart(nowUs int64, call T) bool {
	c := call.call()
	return l.waiting == 0 && !c.Overloaded && l.hasRoomFor(nowUs, c)
}

// Add puts a call into its queue.
func (l *Lane[T]) Add(call T) {
	l.waiting++
	c := call.call()
	c.waits = true
	l.countWaiting(c, 1)
	if c.Class < firstRetry {
		l.queues[c.Class].add(call)
		return
	}
	l.queued++
	c.order = Retry{DueUs: l.queued, Failures: max(c.Failures, 1)} // an inherited call counts as failed once
	r := &l.retries[c.Class-firstRetry]
	r.Add(call)
	r.Advance(l.queued)
}

// Remove takes a call out of its queue, and reports whether it was waiting.
func (l *Lane[T]) Remove(call T) bool {
	c := call.call()
	if !c.waits {
		return false
	}
	l.waiting--
	c.waits = false
	l.countWaiting(c, -1)
	if c.Class < firstRetry {
		l.queues[c.Class].remove(call)
	} else {
		l.retries[c.Class-firstRetry].Remove(call)
	}
	return true
}

func (l *Lane[T]) countWaiting(c *Call, n int) {
	switch {
	case !c.Works || c.Class != Continuing:
	case c.Failures == 0:
		l.actionOf(c).continuing += n
	default:
		l.actionOf(c).retrying += n
	}
}

// Hurry moves a first attempt that is still waiting ahead of new work.
func (l *Lane[T]) Hurry(call T) {
	if c := call.call(); c.Class.begins() && l.Remove(call) {
		c.Class, c.OvertakesUs = Continuing, 0
		l.Add(call)
	}
}

// Calls returns the waiting calls.
func (l *Lane[T]) Calls() []T {
	var calls []T
	for k := range l.queues {
		calls = l.queues[k].appendTo(calls)
	}
	for k := range l.retries {
		calls = append(calls, l.retries[k].oldest.Items...)
	}
	return calls
}

// Next removes the waiting call that may start now, if there is one. The caller starts it, or reports it as unsent.
func (l *Lane[T]) Next(nowUs int64) (call T, ok bool) {
	if l.waiting == 0 {
		return call, false
	}
	for _, k := range [...]Class{Finishing, Continuing} {
		if call, ok = l.take(nowUs, k); ok {
			return call, true
		}
	}
	for i := range takingTurns {
		at := (l.turn + i) % len(takingTurns)
		if call, ok = l.take(nowUs, takingTurns[at]); ok {
			l.turn = at + 1
			return call, true
		}
	}
	return l.take(nowUs, Hanging)
}

// WakeAtUs returns when a waiting call may be able to start although no other has ended, or 0.
func (l *Lane[T]) WakeAtUs(nowUs int64) (atUs int64) {
	if l.waiting == 0 {
		return 0
	}
	for _, a := range l.profile.actions { // order does not matter: the minimum is returned
		for _, nextUs := range [...]int64{a.throttle.nextTurnUs(), a.first.widensAtUs(), a.further.widensAtUs()} {
			if nextUs > nowUs && (atUs == 0 || nextUs < atUs) {
				atUs = nextUs
			}
		}
	}
	return atUs
}

// take removes the call of a class that may start now, if there is one.
func (l *Lane[T]) take(nowUs int64, k Class) (call T, ok bool) {
	switch {
	case l.Waiting(k) == 0 || !l.hasSlotFor(k):
	case k < firstRetry:
		call, ok = l.queues[k].next(nowUs, l)
	default:
		call, ok = l.nextRetry(nowUs, &l.retries[k-firstRetry])
	}
	return call, ok && l.Remove(call)
}

func (l *Lane[T]) nextRetry(nowUs int64, r *retryClass[T]) (call T, ok bool) {
	candidates := [...]T{r.Likeliest(), r.Oldest()}
	if r.overtook {
		candidates[0], candidates[1] = candidates[1], candidates[0]
	}
	for _, call := range candidates {
		if l.hasRoomFor(nowUs, call.call()) {
			r.overtook = !r.overtook
			return call, true
		}
	}
	return call, false
}

func (l *Lane[T]) rankOf(nowUs int64, c *Call) rank {
	switch {
	case !l.hasRoomFor(nowUs, c):
		return blocked
	case c.line.aside:
		return setAside
	case c.Works && l.actionOf(c).inFlight < l.part(quietAction):
		return quiet
	}
	return busy
}

func (l *Lane[T]) part(divisor int) int { return max(l.slots/divisor, 1) }

func (l *Lane[T]) hasRoomFor(nowUs int64, c *Call) bool {
	return l.hasSlotFor(c.Class) && (!c.limited() || l.profile.NoInferredLimits || l.profile.allows(nowUs, l.actionOf(c), c))
}

// newestGoesFirst reports whether a throttle reverses the line of a call. The later steps of transactions keep their order
// for turns, because a transaction that is left half done must be undone.
func (l *Lane[T]) newestGoesFirst(nowUs int64, c *Call) bool {
	if !c.Works || l.profile.NoInferredLimits {
		return false
	}
	t := &l.actionOf(c).throttle
	return c.Class.begins() && t.isOn(nowUs) || t.hasPass(nowUs, c)
}

func (l *Lane[T]) hasSlotFor(k Class) bool {
	work := l.inFlight[Continuing] + l.inFlight[Beginning] + l.inFlight[Background] + l.inFlight[Small]
	work += l.inFlight[BeginningAgain] + l.inFlight[BeginningHung]
	others := work + l.inFlight[FinishingAgain] + l.inFlight[FinishingHung]
	roomForWork := work == 0 || others < l.slots-l.part(newWorkLeaves)
	roomToContinue := others < l.slots-l.part(continuingLeaves)
	roomForRetry := k >= firstRetry && l.inFlight[k] < l.part(retriesAtLeast)+l.retries[k-firstRetry].earned
	switch {
	case l.active >= l.slots:
		return false
	case k.begins():
		return roomForWork
	case k == Continuing:
		return roomForWork || roomToContinue
	case k == Tombstone:
		// A flood leaves thousands, and a service may have far more slots than workers. They must not queue inside it.
		alone := l.waiting == l.Waiting(k) && l.active < min(l.part(newWorkLeaves), maxTombstones)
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
	if !c.Works || c.DeadlineUs == 0 || l.waiting == 0 && !c.Overloaded && !c.line.aside {
		return false
	}
	neededUs := withMargin(l.actionOf(c).windowOf(c).averageUs)
	switch {
	case c.line.aside:
		neededUs = max(neededUs, ReserveUs(c.TimeoutUs))
	case nowUs < l.overloadedUntilUs:
		neededUs = max(neededUs, c.ReserveUs)
	case !c.Overloaded: // it may be faster than those before it, so it must really be late
		neededUs = min(neededUs, ReserveUs(c.TimeoutUs))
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
func (l *Lane[T]) Start(nowUs int64, call T) {
	c := call.call()
	l.active++
	l.inFlight[c.Class]++
	if c.limited() {
		l.actionOf(c).start(nowUs, c, l.active)
	}
}

// Outcome is how a call has ended.
type Outcome struct {
	Definite, TimedOut bool
	Throttled          bool // it got a 429
	// TookUs is the time to a definite response, and TimeoutUs the timeout of a first attempt.
	TookUs, TimeoutUs int64
}

// Finish frees the slot of a call. It reports whether the call has come out of a queue inside the service, in which those
// that follow it may time out.
func (l *Lane[T]) Finish(nowUs int64, call T, o Outcome) (queued bool) {
	c := call.call()
	l.active--
	l.inFlight[c.Class]--
	l.profile.usedUs = nowUs
	if c.limited() {
		queued = c.action.finish(nowUs, c, o)
	}
	if c.Class < firstRetry {
		return queued
	}
	r := &l.retries[c.Class-firstRetry]
	if o.Definite {
		r.earned = min(r.earned+1, l.part(retriesAtMost)-l.part(retriesAtLeast))
	} else {
		r.earned = max(r.earned-1, 0)
	}
	return queued
}

// actionOf returns the state of a call's action. The call must be limited.
func (l *Lane[T]) actionOf(c *Call) *action {
	if c.action == nil {
		c.action = l.profile.action(c.Action)
	}
	return c.action
}

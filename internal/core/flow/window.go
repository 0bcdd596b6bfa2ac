package flow

const (
	// minWindow is the fewest calls that one kind of work may have in flight, unless the lane has fewer slots.
	minWindow = 8
	// A call measures the idle latency only if at most fewCalls of any kind were in flight.
	fewCalls = 4 * minWindow
	// The window aims at responses within half of a call's timeout, or slowService times the idle latency if that is more.
	slowService = 3
	// A response within 1/quickDivisor of that aim shows that there is no queue.
	quickDivisor = 4
)

// latency tracks how quickly a service responds to one kind of work.
//
// If max_in_flight far exceeds the service's workers, calls queue inside the service until every attempt times out,
// and the service then works only for callers that have left. The window moves that queue back here, where a call
// has no timeout running and can still be withdrawn.
type latency struct {
	inFlight int
	// started numbers the calls, and lastQuick is the highest number that got a quick response.
	started, lastQuick int
	// Calls up to the number drainedAfter may queue behind those that have timed out, so they do not measure baseUs.
	drainedAfter int

	served    int   // definite responses so far
	averageUs int64 // of the latest ones
	baseUs    int64 // of the latest ones that started among few others
	// window limits the calls in flight to what the service does in half of their timeout. 0 means no limit.
	window int
}

// sample is the state of a latency when a call started.
type sample struct {
	number, servedBefore int
	amongFew             bool
}

// allows reports whether the window has room for a call. It accepts a nil receiver.
func (l *latency) allows() bool { return l == nil || l.window == 0 || l.inFlight < l.window }

// start counts a call. active is the number of all calls in flight in the lane.
func (l *latency) start(active int) sample {
	l.inFlight++
	l.started++
	return sample{l.started, l.served, l.inFlight <= minWindow && active <= fewCalls && l.started > l.drainedAfter}
}

func (l *latency) finish(s sample, o Outcome, slots int) {
	l.inFlight--
	switch {
	case o.Definite:
		l.responded(s, o, slots)
	case o.TimedOut && l.window > 0 && l.lastQuick < s.number:
		// The call is probably still in the service's queue, which drains only if few others follow it.
		l.window = minWindow
		l.drainedAfter = l.started + 2*minWindow
	}
}

func (l *latency) responded(s sample, o Outcome, slots int) {
	l.served++
	l.averageUs = movingAverage(l.averageUs, o.TookUs)
	if s.amongFew {
		l.baseUs = movingAverage(l.baseUs, o.TookUs)
	}
	l.baseUs = min(l.baseUs, l.averageUs)

	// A few calls may be slow for reasons of their own, and some services always are. In a queue, all calls are
	// slower than they are among few others, and no later call gets through quickly.
	targetUs := max(o.TimeoutUs/2, slowService*l.baseUs)
	if o.TookUs < targetUs/quickDivisor {
		l.lastQuick = max(l.lastQuick, s.number)
	}
	switch {
	case min(l.averageUs, o.TookUs) > targetUs/2 && l.lastQuick < s.number:
		servedMeanwhile := int64(l.served - s.servedBefore)
		l.window = max(int(servedMeanwhile*targetUs/o.TookUs), minWindow)
	case l.window >= slots:
		l.window = 0
	case l.window > 0:
		l.window++
	}
}

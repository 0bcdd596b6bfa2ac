package flow

import (
	"cmp"
	"slices"
)

const (
	// minWindow keeps one call that hangs from blocking all others.
	minWindow = 2
	// queueUs is how long a window lets calls wait inside their service. That keeps its workers busy.
	queueUs = 1_000_000
	// A response within 1/quickDivisor of the aim shows no queue, however quick the service is when idle.
	quickDivisor = 4
	// Calls that start within togetherUs may enter the service's queue in any order.
	togetherUs = 20_000
	// signsNeeded is how many calls in a row must show a queue before there is a limit.
	signsNeeded = 2
	// signsToRemember is how many must for the limit to be remembered and reported.
	signsToRemember = 6
	// memoryUs is how long a window lasts after calls have queued for longer than its aim.
	memoryUs = 300_000_000
)

// window limits the calls of one kind to what the service can work on.
//
// If max_in_flight far exceeds the service's workers, calls queue inside the service until every attempt times out,
// and the service then works only for callers that have left. The window moves that queue back here, where a call
// has no timeout running and can still be reordered or withdrawn.
//
// There is no limit until the service shows a queue: it responds in order, and more slowly the more calls it has. A call that
// a later one has overtaken is in no queue. It is slow for reasons of its own, so it is neither counted nor measured.
type window struct {
	// limit is the most calls that may be pending, or 0. It is dropped when the lane is idle after keptUntilUs.
	limit       int
	keptUntilUs int64
	// signs counts the latest consecutive calls that have shown a queue.
	signs int
	// shortest is the quickest of those calls, and longest the slowest that had about the same throughput.
	shortest, longest measurement
	// enough is a limit that costs the service no throughput. It is 0 until more calls at once have failed to raise that.
	enough int
	// The service has not responded to the pending calls since silentUs. With a queue, it would within patienceUs.
	silentUs, patienceUs int64

	// started numbers the calls. responded is the highest number that got a response, and lost the highest that timed out.
	started, responded, lost int
	// pending has the calls in flight that have not been overtaken, oldest first.
	pending []*sample
	// overtaken counts the other calls in flight.
	overtaken int

	served    int   // definite responses so far
	averageUs int64 // of the latest ones
	idle      idleLatency
}

// sample is the state of a window when a call started.
type sample struct {
	number, servedBefore int
	startedUs            int64
	// pending and active count the calls of its window and of its lane, including itself.
	pending, active int
	// afterLoss is true if the service may still have been working on calls that had timed out.
	afterLoss bool
	// skipped is set at the response, if the call has overtaken more calls than it has waited for. A cached response does that.
	skipped bool
}

// measurement is how many calls the service completed during one call, and how long that took.
type measurement struct {
	calls, tookUs int64
	limit         int // that follows from them
}

// start counts a call. active is the number of calls in flight in the lane, including this one.
func (w *window) start(nowUs int64, c *Call, active int) {
	if len(w.pending) == 0 {
		w.silentUs = nowUs
	}
	w.started++
	w.pending = append(w.pending, &c.sample)
	c.sample = sample{w.started, w.served, nowUs, len(w.pending), active, w.lost > w.responded, false}
}

func (w *window) finish(nowUs int64, c *Call, o Outcome) (queued bool) {
	s := &c.sample
	tookUs := max(nowUs-s.startedUs, 1)
	if o.Definite {
		w.served++
		w.silentUs = nowUs
		w.averageUs = movingAverage(w.averageUs, o.TookUs)
	}
	at, inOrder := slices.BinarySearchFunc(w.pending, s.number, func(p *sample, n int) int { return p.number - n })
	switch {
	case c.Class == BeginningHung: // it was never in the window
	case !inOrder:
		w.overtaken--
	case o.Definite:
		w.responded = max(w.responded, s.number)
		w.pending = slices.Delete(w.pending, at, at+1)
		w.dropOvertaken(s)
		// Calls that start together enter the queue in any order, so the responses say better how many were ahead of this one.
		ahead := w.served - s.servedBefore
		s.pending, s.active = ahead, s.active-s.pending+ahead
		s.skipped = w.overtaken > ahead
		if tookUs <= o.TimeoutUs && w.idle.learn(s, tookUs, w.averageUs) { // what looked like a queue was none
			w.keptUntilUs, w.longest, w.enough = 0, measurement{}, 0
			if w.limit > 0 {
				w.limit = max(w.limit, 2*len(w.pending))
			}
		}
		w.resize(nowUs, s, tookUs, o.TimeoutUs)
		if !w.isQueue(s, tookUs, o.TimeoutUs) {
			return false
		}
		if !s.skipped && !s.afterLoss {
			w.compare(measurement{int64(ahead), tookUs, w.limit})
		}
		return len(w.pending) > 0 && tookUs > o.TimeoutUs/2
	default:
		w.pending = slices.Delete(w.pending, at, at+1)
		if !o.TimedOut {
			return false
		}
		w.lost = max(w.lost, s.number)
		// A service that responds to nothing, and has not shown a queue, is down rather than busy.
		if (w.limit > 0 || w.served > s.servedBefore) && w.isQueue(s, tookUs, o.TimeoutUs) {
			w.idle.doubt()
			w.resize(nowUs, s, tookUs, o.TimeoutUs)
		}
	}
	return false
}

// widensAtUs returns when widen next has an effect, or 0.
func (w *window) widensAtUs() int64 {
	if w.limit == 0 || 2*len(w.pending) < w.limit {
		return 0
	}
	return w.silentUs + w.patienceUs
}

// widen doubles a window whose calls get no response at all. They are then hanging rather than queueing, which only
// a further call can show, by overtaking them.
func (w *window) widen(nowUs int64) {
	if atUs := w.widensAtUs(); atUs != 0 && nowUs >= atUs {
		w.limit *= 2
		w.silentUs = nowUs
	}
}

// dropOvertaken removes the pending calls that started before one that has had its response.
func (w *window) dropOvertaken(by *sample) {
	n := 0
	for n < len(w.pending) && w.pending[n].startedUs < by.startedUs-togetherUs {
		n++
	}
	w.pending = slices.Delete(w.pending, 0, n)
	w.overtaken += n
}

// aimUs returns the latency at which the window keeps the service.
func (w *window) aimUs(timeoutUs int64) int64 {
	return max(min(similarUs(w.idle.us)+queueUs, (w.idle.us+timeoutUs)/2), similarUs(w.idle.us))
}

// isQueue reports whether a call that was not overtaken has waited for those before it.
func (w *window) isQueue(s *sample, tookUs, timeoutUs int64) bool {
	if s.skipped && w.idle.us == 0 { // there is no latency to compare it with
		return false
	}
	return s.pending > 1 && tookUs > max(withMargin(w.idle.us), w.aimUs(timeoutUs)/quickDivisor)
}

// resize sets the limit to what the service completes within the aim, at its rate during one call.
func (w *window) resize(nowUs int64, s *sample, tookUs, timeoutUs int64) {
	aimUs := w.aimUs(timeoutUs)
	w.patienceUs = withMargin(aimUs)
	fits := int((int64(w.served-s.servedBefore)*aimUs + tookUs - 1) / tookUs)
	switch {
	case w.isQueue(s, tookUs, timeoutUs):
		w.signs++
		if w.limit == 0 && w.signs < signsNeeded {
			return
		}
		w.limit = max(fits, minWindow)
		if tookUs > aimUs && w.signs >= signsToRemember {
			w.keptUntilUs = nowUs + memoryUs
		}
	case w.limit > 0: // the service had workers to spare, so its rate is only a lower bound
		w.limit = max(w.limit, fits, 2*s.pending)
		fallthrough
	default:
		w.signs, w.shortest = 0, measurement{}
	}
}

// compare takes the measurement of a call that has shown a queue, after resize. It finds a limit that is enough in two steps:
//
//  1. A call waits for twice as many calls as the shortest one, and the throughput is about the same.
//  2. A later call waits for fewer calls again, and is quicker.
//
// A service that only becomes slower passes the first step too, because its throughput is the rate at which calls arrive.
// But its calls do not become quicker when it gets fewer.
func (w *window) compare(m measurement) {
	if w.shortest.calls == 0 || m.tookUs < w.shortest.tookUs {
		w.shortest = m
	}
	if m.limit > 0 && m.calls >= 2*w.shortest.calls && m.tookUs > w.longest.tookUs && !m.isFasterThan(w.shortest) {
		w.longest = m
	}
	if withMargin(m.tookUs) <= w.longest.tookUs && withMargin(m.calls) <= w.longest.calls {
		w.enough = w.longest.limit
	}
}

// isFasterThan reports whether a throughput is clearly higher than another.
func (m measurement) isFasterThan(other measurement) bool {
	return m.calls*other.tookUs > withMargin(other.calls*m.tookUs)
}

// similarUs returns the longest latency that does not differ much from us.
func similarUs(us int64) int64 { return us + us/4 }

// idleLatency tells a service that is slow from one that has a queue.
type idleLatency struct {
	// us is the latency without a queue. It has been seen with activeMilli/1000 calls in flight, on average.
	us, activeMilli int64
	// leastUs is the lowest latency so far.
	leastUs int64
	// The latest responses all took about steadyUs. Of those calls, fewest started among the fewest others, and most among the most.
	steadyUs     int64
	fewest, most sample
}

// learn takes the latency of a call that was not overtaken, and reports whether the service itself has become slower.
func (l *idleLatency) learn(s *sample, tookUs, averageUs int64) (slower bool) {
	// A few instant responses must not make all others look like a queue. So the idle latency does not fall for a call that has
	// skipped the others, and falls no further than the average.
	if s.skipped && (l.us == 0 || tookUs < l.us) {
		return false
	}
	usualUs := max(tookUs, averageUs)
	l.us = min(cmp.Or(l.us, usualUs), usualUs)
	l.leastUs = min(cmp.Or(l.leastUs, usualUs), usualUs)
	if s.afterLoss {
		return false
	}
	if tookUs > similarUs(l.steadyUs) || l.steadyUs > similarUs(tookUs) {
		l.steadyUs, l.fewest, l.most = tookUs, *s, *s
	}
	if s.active < l.fewest.active {
		l.fewest = *s
	} else if s.active > l.most.active {
		l.most = *s
	}
	// A queue would take twice as long with twice as many calls.
	steady := l.most.active >= 2*l.fewest.active && l.most.pending >= 2*l.fewest.pending
	activeMilli := int64(s.active) * 1000
	wasQuick := activeMilli <= similarUs(l.activeMilli) // with as many calls
	switch {
	case tookUs <= similarUs(l.us):
		l.activeMilli = movingAverage(l.activeMilli, activeMilli)
	case tookUs > withMargin(l.us) && (wasQuick || steady):
		l.us, l.activeMilli = tookUs, activeMilli
		return true
	}
	return false
}

// doubt handles a timeout in a queue. If learn has taken a queue for the service's own latency, the window is too large.
func (l *idleLatency) doubt() { l.us, l.activeMilli = max(l.us/2, l.leastUs), l.activeMilli/2 }

package queue

import (
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// minWindow is the fewest calls that one kind of work may have in flight, unless max_in_flight allows fewer.
const minWindow = 8

// workKind separates the work of a lane that may take different times.
type workKind struct {
	action    string
	continues bool
}

// latencyOf returns the latency of a call's kind of work, or nil if it does no work for an undecided transaction.
func (s *service) latencyOf(j *job) *latency {
	if !precedesDecision(j.call) {
		return nil
	}
	kind := workKind{j.call.Action, j.class == continuing}
	if s.latencies == nil {
		s.latencies = map[workKind]*latency{}
	}
	if s.latencies[kind] == nil {
		s.latencies[kind] = &latency{}
	}
	return s.latencies[kind]
}

// latency tracks how quickly a service responds to one kind of work.
//
// If max_in_flight far exceeds the service's workers, calls queue inside the service until every attempt times out,
// and the service then works only for callers that have left. The window moves that queue back here, where a call
// has no timeout running and can still be withdrawn.
type latency struct {
	inFlight int
	// started numbers the calls, and lastQuick is the highest number that got a quick response.
	started, lastQuick int
	// Calls up to the number drainedAfter may queue behind those that have timed out, so they do not measure base.
	drainedAfter int

	served  int           // definite responses so far
	average time.Duration // of the latest ones
	base    time.Duration // of the latest ones that started among few others
	// window limits the calls in flight to what the service does in half of their timeout. 0 means no limit.
	window int
}

// allows reports whether the window has room for a call. Like start and finish, it accepts a nil receiver.
func (l *latency) allows() bool { return l == nil || l.window == 0 || l.inFlight < l.window }

func (l *latency) start(j *job) {
	if l == nil {
		return
	}
	l.inFlight++
	l.started++
	j.number, j.servedBefore = l.started, l.served
	j.amongFew = l.inFlight <= minWindow && len(j.service.active) <= 4*minWindow && j.number > l.drainedAfter
}

func (l *latency) finish(j *job, r *rm.Result) {
	if l == nil {
		return
	}
	l.inFlight--
	switch {
	case r.Kind != rm.Indefinite:
		l.responded(j, r.Took)
	case r.TimedOut && l.window > 0 && l.lastQuick < j.number:
		// The call is probably still in the service's queue, which drains only if few others follow it.
		l.window, l.drainedAfter = minWindow, l.started+2*minWindow
	}
}

func (l *latency) responded(j *job, took time.Duration) {
	l.served++
	l.average = movingAverage(l.average, took)
	if j.amongFew {
		l.base = movingAverage(l.base, took)
	}
	l.base = min(l.base, l.average)

	// A few calls may be slow for reasons of their own, and some services always are. In a queue, all calls are
	// slower than they are among few others, and no later call gets through quickly.
	firstTimeout := j.end.Timeout(&rm.Call{Phase: j.call.Phase, Action: j.call.Action})
	target := max(firstTimeout/2, 3*l.base)
	if took < target/4 {
		l.lastQuick = max(l.lastQuick, j.number)
	}
	switch {
	case min(l.average, took) > target/2 && l.lastQuick < j.number:
		servedMeanwhile := float64(l.served - j.servedBefore)
		l.window = max(int(servedMeanwhile*target.Seconds()/took.Seconds()), minWindow)
	case l.window >= j.service.maxInFlight:
		l.window = 0
	case l.window > 0:
		l.window++
	}
}

func movingAverage(average, sample time.Duration) time.Duration {
	if average == 0 {
		return sample
	}
	return average + (sample-average)/4
}

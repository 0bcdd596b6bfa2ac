package queue

import (
	"time"

	"github.com/assent-tx/assent/internal/rm"
)

// minWindow is the fewest first attempts that a lane may have in flight, unless max_in_flight allows fewer.
const minWindow = 8

// latency tracks how quickly a lane's service responds to work.
//
// If max_in_flight far exceeds the service's workers, calls queue inside the service until every attempt times out,
// and the service then works only for callers that have left. The window moves that queue back here, where a call
// has no timeout running and can still be withdrawn.
type latency struct {
	served  int           // definite responses so far
	average time.Duration // of the latest ones
	base    time.Duration // of the latest ones that started among few others
	// window limits the first attempts in flight to what the service does in half of their timeout. 0 means no limit.
	window int
}

func (l *latency) allows(inFlight int) bool { return l.window == 0 || inFlight < l.window }

func (l *latency) observe(j *job, r *rm.Result) {
	if !precedesDecision(j.call) || r.Kind == rm.Indefinite {
		return
	}
	l.served++
	l.average = movingAverage(l.average, r.Took)
	if j.amongFew {
		l.base = movingAverage(l.base, r.Took)
	}
	l.base = min(l.base, l.average)
	if j.call.Timeouts > 0 {
		return
	}
	// A few calls may be slow for reasons of their own, and some services always are. In a queue, all calls are
	// slower than they are among few others.
	target := max(j.end.Timeout(j.call)/2, 3*l.base)
	queues := min(l.average, r.Took) > target/2
	switch {
	case queues:
		servedMeanwhile := float64(l.served - j.servedBefore)
		l.window = max(int(servedMeanwhile*target.Seconds()/r.Took.Seconds()), minWindow)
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

package bench

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// outcome is what became of one arrival.
type outcome int

const (
	outcomeCommitted outcome = iota
	outcomeRejected
	outcomeAborted
	outcomeUnknown // no definite response
	outcomeUnsent  // maxOutstanding requests were waiting already
	outcomeCount
)

// These limits bound the clients' memory at any rate and duration.
const (
	maxOutstanding = 10_000
	maxLatencies   = 100_000
)

// openLoop starts requests at random times (a Poisson process), whether or not earlier ones have ended.
type openLoop struct {
	perSecond        float64
	warmup, duration time.Duration

	start   time.Time
	offered int // arrivals in the measured period

	mu sync.Mutex
	// An outcome is measured if it is reported within the period. A backlog that drains later is not throughput.
	measured, total [outcomeCount]int
	latencies       []time.Duration // a uniform sample of the measured commits
}

// run calls send once for each arrival, and returns when all calls have. An error ends the run.
func (l *openLoop) run(ctx context.Context, send func(context.Context) (outcome, error)) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var wg sync.WaitGroup
	outstanding := make(chan struct{}, maxOutstanding)
	random := rand.New(rand.NewPCG(1, 1)) // every run has the same arrivals
	l.start = time.Now()
	end := (l.warmup + l.duration).Seconds()
	for seconds := 0.0; ; {
		seconds = min(seconds+random.ExpFloat64()/l.perSecond, end)
		due := l.start.Add(time.Duration(seconds * float64(time.Second)))
		select {
		case <-time.After(time.Until(due)):
		case <-ctx.Done():
		}
		if ctx.Err() != nil || seconds == end || time.Since(l.start).Seconds() >= end {
			break
		}
		if l.measuring() {
			l.offered++
		}
		select {
		case outstanding <- struct{}{}:
			wg.Go(func() {
				defer func() { <-outstanding }()
				result, err := send(ctx)
				if err != nil {
					fail(err)
				}
				l.record(result, time.Since(due)) // includes any delay in starting it
			})
		default:
			l.record(outcomeUnsent, 0)
		}
	}
	wg.Wait()
	return context.Cause(ctx)
}

func (l *openLoop) measuring() bool {
	elapsed := time.Since(l.start)
	return elapsed >= l.warmup && elapsed < l.warmup+l.duration
}

func (l *openLoop) record(result outcome, latency time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total[result]++
	if !l.measuring() {
		return
	}
	l.measured[result]++
	if result != outcomeCommitted {
		return
	}
	if len(l.latencies) < maxLatencies {
		l.latencies = append(l.latencies, latency)
	} else if at := rand.IntN(l.measured[result]); at < maxLatencies {
		l.latencies[at] = latency
	}
}

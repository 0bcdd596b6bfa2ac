// Package backoff computes the delays between retries. It has no clock and no randomness, so the pure core can use it
// too. The core counts in microseconds, and all others in time.Duration.
package backoff

// Policy is a delay that starts at First, and doubles with each failure up to Max.
type Policy[D ~int64] struct{ First, Max D }

// Of returns the policy between two delays.
func Of[D ~int64](first, limit D) Policy[D] { return Policy[D]{first, limit} }

// Next returns the delay that follows another. The one after 0 is First.
func (p Policy[D]) Next(previous D) D {
	if previous > p.Max/2 {
		return p.Max
	}
	return min(max(2*previous, p.First), p.Max)
}

// After returns the delay for a failure that follows that many others.
func (p Policy[D]) After(earlierFailures int) D {
	if doublings := max(earlierFailures, 0); p.First <= p.Max>>doublings {
		return p.First << doublings
	}
	return p.Max
}

// Jitter returns a delay from half of d up to d, so that clients do not retry in lockstep.
func Jitter[D ~int64](d D, random uint64) D { return d/2 + D(random%uint64(d/2+1)) }

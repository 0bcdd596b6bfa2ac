package flow

const (
	// Each 429 is a strike, and each success removes one. So new calls are slowed down only while
	// most calls get a 429. Fewer may have reasons of their own, such as a limit for each customer. Up to freeStrikes have no effect.
	freeStrikes = 3
	// After this many successes in a row, over this time, the limit has been lifted, and each further one halves the strikes.
	liftedAfter, liftedAfterUs = 8, 500_000
	// The gap between calls starts at minGapUs, and grows by a quarter with each further strike.
	minGapUs, maxGapUs = 1_000, 1_000_000
	// The gap stays within this part of the time for which 429s have lasted, since one burst says little about the limit.
	gapDivisor = 4
	// If a new call succeeds after this many retries in a row have not, the 429s concern only some calls. No strikes are then
	// counted for selectiveUs, or until a retry succeeds.
	selectiveAfter, selectiveUs = 8, 10_000_000
)

// throttle spaces out the calls of an action whose service responds with 429. It limits their rate and not their number,
// because a 429 takes no time: even one call at a time would soon get every waiting call rejected.
type throttle struct {
	// successes counts the responses since the latest 429, at throttledUs.
	strikes, successes int
	throttledUs        int64
	// sinceUs is the time of the first strike, and startedUs that of the latest call to which it applied.
	sinceUs, startedUs int64
	// retriedUs is when a retry last succeeded. A 429 soon after that shows that retries compete for the limit too, until sharedUntilUs.
	retriedUs, sharedUntilUs int64
	// throttledRetries counts the retries that have got a 429 since then.
	throttledRetries int
	selectiveUntilUs int64
}

func (t *throttle) gapUs() int64 {
	if t.strikes <= freeStrikes {
		return 0
	}
	us := int64(minGapUs)
	for range t.strikes - freeStrikes - 1 {
		us += us / 4
	}
	return min(us, maxGapUs)
}

// applies reports whether a call is spaced out, and its 429 is a strike. While no retry succeeds, retries are left to their
// backoff. They may get a 429 at any rate, and must not use up the turns of others.
func (t *throttle) applies(nowUs int64, c *Call) bool {
	return c.Failures == 0 || nowUs < t.sharedUntilUs
}

// nextUs returns when the next call may start.
func (t *throttle) nextUs() int64 { return t.startedUs + t.gapUs() }

func (t *throttle) finish(nowUs int64, c *Call, o Outcome) {
	if o.Throttled {
		t.successes, t.throttledUs = 0, nowUs
	} else if o.Definite {
		t.successes++
	}
	t.learnScope(nowUs, c, o)
	switch {
	case nowUs < t.selectiveUntilUs:
		t.strikes = 0
	case o.Definite && t.successes >= liftedAfter && nowUs-t.throttledUs >= liftedAfterUs:
		t.strikes /= 2
	case o.Definite:
		t.strikes = max(t.strikes-1, 0)
	case !o.Throttled || !t.applies(nowUs, c):
	case t.strikes == 0:
		t.strikes, t.sinceUs = 1, nowUs
	case t.gapUs() < min(max((nowUs-t.sinceUs)/gapDivisor, minGapUs), maxGapUs):
		t.strikes++
	}
}

// learnScope tells a limit that all calls share from 429s that only some get, such as those of a blocked customer.
func (t *throttle) learnScope(nowUs int64, c *Call, o Outcome) {
	retry := c.Failures > 0
	switch {
	case o.Definite && retry:
		t.retriedUs, t.throttledRetries, t.selectiveUntilUs = nowUs, 0, 0
	case o.Definite && t.throttledRetries >= selectiveAfter && nowUs >= t.sharedUntilUs:
		t.selectiveUntilUs = nowUs + selectiveUs
	case o.Throttled:
		if retry {
			t.throttledRetries++
		}
		if t.retriedUs > 0 {
			t.sharedUntilUs = t.retriedUs + 2*maxGapUs
		}
	}
}

package flow

const (
	// Each 429 is a strike, and each success removes one. So calls are slowed down only while most of them get a 429. Fewer may
	// have reasons of their own, such as a limit for each customer. Up to freeStrikes have no effect.
	freeStrikes = 3
	// The gap between calls starts at minGapUs, and grows by a quarter with each further strike.
	minGapUs, maxGapUs = 1_000, 1_000_000
	// The gap stays within this part of the time for which 429s have lasted, since one burst says little about the limit.
	gapDivisor = 4
)

// throttle spaces out the calls of an action whose service responds with 429. It limits their rate and not their number,
// because a 429 takes no time: even one call at a time would soon get every waiting call rejected.
type throttle struct {
	strikes int
	// sinceUs is the time of the first strike, and startedUs that of the latest call.
	sinceUs, startedUs int64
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

// nextUs returns when the next call may start.
func (t *throttle) nextUs() int64 { return t.startedUs + t.gapUs() }

func (t *throttle) finish(nowUs int64, o Outcome) {
	switch {
	case o.Definite:
		t.strikes = max(t.strikes-1, 0)
	case !o.Throttled:
	case t.strikes == 0:
		t.strikes, t.sinceUs = 1, nowUs
	case t.gapUs() < min(max((nowUs-t.sinceUs)/gapDivisor, minGapUs), maxGapUs):
		t.strikes++
	}
}
